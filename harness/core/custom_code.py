"""Read the Python file of a user's method or encoder together with the source that it imports, and execute both.

The *code* of such a file is its content, followed by one comment with the modules that it imports from its own folder,
from editable packages or from PYTHONPATH. Whatever hashes or copies the code therefore includes these modules.
"""

import ast
import hashlib
import importlib
import json
import re
import sys
import traceback
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from importlib import metadata
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import decode_source
from pathlib import Path
from types import ModuleType

from harness.core.errors import ConfigError, CustomCodeError, classify_custom_error, first_line
from harness.core.files import read_file
from harness.core.from_dict import from_dict

MAX_CODE_BYTES = 20_000_000  # every run keeps a copy
IMPORTED_MODULES = "__imported_modules__"  # the global of an executed file that has its modules, by their files
_COMMENT = b"\n# harness imports these copies instead of the modules on disk: "
_OURS = {"harness", "__main__", *sys.stdlib_module_names}
_NEVER_COPIED = {"torch", "torchvision", *_OURS}  # even if they are built from source


# Reading


def read_code(path: Path, display_name: str) -> bytes:
    """Return the code of a file, without executing anything; a copy that holds its modules is returned as it is."""
    try:
        code = read_file(path)
        if not _unpack_modules(code) and not is_saved_copy(path):
            code += _pack_modules(find_imported_files(code, path))
    except OSError as error:
        raise ConfigError(f"{display_name}: cannot be read ({error.strerror})") from None
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{display_name}: {error}") from None
    if len(code) > MAX_CODE_BYTES:
        problem = f"{display_name} imports more than {MAX_CODE_BYTES / 1e6:g} MB of source"
        raise ConfigError(problem, "install the largest package without --editable")
    return code


def is_saved_copy(path: Path) -> bool:
    """Return whether a file belongs to a saved experiment, whose keys must not depend on what is installed here."""
    return path.parent.parent.name == "files" and bool(re.fullmatch("[0-9a-f]{16}", path.parent.name))


def _pack_modules(files: Mapping[str, Path]) -> bytes:
    """Return the comment that holds the text of these modules; nothing if there are none."""
    if not files:
        return b""
    modules = {name: _read_module(file) for name, file in files.items()}
    return _COMMENT + json.dumps(modules, sort_keys=True).encode() + b"\n"


def _unpack_modules(code: bytes) -> dict[str, str]:
    """Return the text of each copied module, by a path such as mylab/__init__.py."""
    _, _, rest = code.partition(_COMMENT)
    packed, _, _ = rest.partition(b"\n")
    return from_dict(dict[str, str], json.loads(packed)) if packed else {}


def _read_module(file: Path) -> str:
    if file.suffix != ".py":
        raise ConfigError(
            f"{file} is a compiled module, so it cannot be copied into a run", "install its package without --editable"
        )
    try:
        return decode_source(read_file(file))
    except (OSError, SyntaxError, ValueError) as error:
        raise ConfigError(f"the imported module {file} cannot be read ({error})") from None


def find_imported_files(source: bytes, path: Path) -> dict[str, Path]:
    """Return the files that `path` imports, directly or indirectly, excluding installed packages."""
    importlib.invalidate_caches()
    find_roots = cache(_find_roots)
    files: dict[str, Path] = {}
    waiting = list(_list_imports(source, ""))
    while waiting:
        top, *rest = waiting.pop().split(".")
        for root in find_roots(top, path.resolve()):
            for depth in range(len(rest) + 1):  # importing a.b.c also executes a and a.b
                file = _find_module_file(root.joinpath(*rest[:depth]))
                if file is None:
                    continue
                ending = "/__init__.py" if file.stem == "__init__" else ".py"
                name = "/".join([top, *rest[:depth]]) + ending
                if name not in files:
                    files[name] = file
                    waiting += _list_imports(_read_module(file), name)
    return files


@cache
def _list_imports(source: str | bytes, file: str) -> tuple[str, ...]:
    """Return the absolute names in all import statements; `from a import b` gives a.b, which may be a module."""
    try:
        tree = ast.parse(source)
    except SyntaxError:  # it is reported with its line when the file is used
        return ()
    names = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            package = file.split("/")[: -node.level] if node.level else []
            if node.module:
                package.append(node.module)
            names += [".".join([*package, alias.name]) for alias in node.names]
    return tuple(names)


def _find_module_file(stem: Path) -> Path | None:
    for ending in ("/__init__.py", ".py", *EXTENSION_SUFFIXES):
        file = Path(f"{stem}{ending}")
        if file.is_file():
            return file
    return None


def _find_spec(name: str) -> ModuleSpec | None:
    """Return where Python would find a top-level module now, whatever this process has imported before."""
    for finder in sys.meta_path:
        spec = finder.find_spec(name, None)
        if spec is not None:
            return spec
    return None


def _find_roots(name: str, importer: Path | None = None) -> list[Path]:
    """Return the paths, without ending, at which a top-level module is to be copied; none if it is installed."""
    if name in _NEVER_COPIED:
        return []
    beside = [importer.parent / name] if importer else []
    if beside and _find_module_file(beside[0]) not in (None, importer):
        return beside
    spec = _find_spec(name)
    if spec is None:
        return beside
    roots = [Path(folder) for folder in spec.submodule_search_locations or ()]
    if spec.origin is None:  # folders without __init__.py
        roots = [*beside, *roots]
    elif spec.has_location and not roots:
        roots = [Path(spec.origin).with_name(name)]
    return [root for root in roots if not _is_installed(root)]


def _is_installed(root: Path) -> bool:
    if root.parent == Path(ast.__file__).parent:  # it comes with Python
        return True
    if "site-packages" in root.parts or "dist-packages" in root.parts:
        return True
    return any(root.parent.glob("*.dist-info/RECORD"))


def _top_names(files: Iterable[str]) -> set[str]:
    return {file.removesuffix(".py").partition("/")[0] for file in files}


# Installed packages


def list_packages(code: bytes) -> set[str]:
    """Return the top-level modules that code imports, and that have to be installed where it is executed."""
    modules = _unpack_modules(code)
    names = list(_list_imports(code, ""))
    for file, text in modules.items():
        names += _list_imports(text, file)
    return {name.partition(".")[0] for name in names} - _top_names(modules) - _OURS


def has_packages(code: bytes) -> bool:
    """Return whether everything that code imports is installed here."""
    return all(map(_find_spec, list_packages(code)))


@cache
def find_versions(modules: frozenset[str]) -> dict[str, str]:
    """Return the versions of the installed packages that provide these top-level modules."""
    if not modules:  # listing all packages is slow
        return {}
    providers = metadata.packages_distributions()
    versions = {}
    for module in sorted(modules):
        for name in providers.get(module, ()):
            versions[name] = metadata.version(name)
    return versions


# Executing


def execute_code(code: bytes, path: Path, originals: Mapping[str, Path] | None = None) -> ModuleType:
    """Execute code and its modules anew, and return the module of the file `path`.

    A module's `__file__` lies below `path`, as in a zip archive, unless it is among the `originals`.
    """
    importer = _Importer(code, path, originals or {})
    other_finders = [finder for finder in sys.meta_path if getattr(finder, "package", "") != importer.package]
    sys.meta_path[:] = [importer, *other_finders]
    _forget_package(importer.package)
    module = ModuleType(f"{importer.package}.__custom__")
    vars(module).update({"__package__": importer.package, IMPORTED_MODULES: importer.imported})
    importlib.import_module(importer.package)
    sys.modules[module.__name__] = module  # dataclasses and torch.compile look up the module of a class
    with refuse_uncopied_imports(path):
        importer.execute(code, path, module)
    for name in sorted(list_packages(code)):  # the file has changed sys.path, or its copy was made without this package
        if any(map(_find_module_file, _find_roots(name))):
            raise _uncopied_error(path, name)
    return module


@contextmanager
def refuse_uncopied_imports(path: Path) -> Iterator[None]:
    """Raise CustomCodeError if editable source is imported by other means than a statement, since no key covers it."""
    modules = set(sys.modules)
    folders = set(sys.path)
    yield
    added = set(sys.path) - folders  # libraries put the code that they generate or fetch there
    for name in sorted(sys.modules.keys() - modules):
        if name.isidentifier() and any(str(root.parent) not in added for root in _find_roots(name)):
            _forget_package(name)  # so that the next run in this process is refused too
            raise _uncopied_error(path, name)


def _uncopied_error(path: Path, name: str) -> CustomCodeError:
    return CustomCodeError(
        f"{path} uses code from {name} that was not copied into the run, so changes to it would go unnoticed",
        f"install {name} without --editable, or load it only with import statements and pass your original file again",
    )


def list_custom_lines(error: Exception, path: Path) -> list[str]:
    """Return the lines of an error's traceback that lie in the file `path` or in its copied modules."""
    lines = []
    for frame in traceback.extract_tb(error.__traceback__):
        file = Path(frame.filename)
        if frame.filename == str(path):
            lines.append(f"line {frame.lineno} ({frame.line})")
        elif file.is_relative_to(path):
            lines.append(f"{file.relative_to(path)}:{frame.lineno}")
    return lines


def explain_custom_error(error: Exception, path: Path) -> ConfigError:
    """Return an error that names only the lines of the user's code, and not the lines of torch."""
    parts = (str(path), ", ".join(list_custom_lines(error, path)), type(error).__name__, first_line(error))
    return classify_custom_error(error)(": ".join(part for part in parts if part))


def _forget_package(package: str) -> None:
    for name in list(sys.modules):
        if name.partition(".")[0] == package:
            del sys.modules[name]


class _Importer(MetaPathFinder, Loader):
    """Imports copied modules into a package named by the code's hash, so that a process can hold any versions."""

    def __init__(self, code: bytes, path: Path, originals: Mapping[str, Path]) -> None:
        self.package = f"custom_{hashlib.sha256(code).hexdigest()[:16]}"
        self.imported: dict[str, ModuleType] = {}
        self._texts = _unpack_modules(code)
        self._path = path
        self._originals = originals
        self._copied = _top_names(self._texts)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        package, *parts = name.split(".")
        if package != self.package:
            return None
        stem = "/".join(parts)
        if f"{stem}.py" in self._texts:
            return ModuleSpec(name, self, loader_state=f"{stem}.py")
        if parts and not any(file.startswith(f"{stem}/") for file in self._texts):
            return None
        return ModuleSpec(name, self, loader_state=f"{stem}/__init__.py", is_package=True)

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None, "`find_spec` has made it"
        file = module.__spec__.loader_state
        if file in self._texts:
            self.imported[file] = module
            self.execute(self._texts[file], self._originals.get(file, self._path / file), module)

    def execute(self, source: str | bytes, path: Path, module: ModuleType) -> None:
        """Execute source in a module, with its import statements redirected to the copies."""
        tree = ast.parse(source, str(path))
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                node.names = self._redirect_imports(node.names)
            elif isinstance(node, ast.ImportFrom) and not node.level and self._is_copied(str(node.module)):
                node.module = f"{self.package}.{node.module}"
        module.__file__ = str(path)
        is_imported = module.__spec__ is not None  # the named file inherits the postponed annotations of this one
        compiled = compile(ast.fix_missing_locations(tree), str(path), "exec", dont_inherit=is_imported)
        exec(compiled, vars(module))  # noqa: S102  # the user wants to execute this file

    def _redirect_imports(self, aliases: list[ast.alias]) -> list[ast.alias]:
        redirected = []
        for alias in aliases:
            if not self._is_copied(alias.name):
                redirected.append(alias)
            elif alias.asname:
                redirected.append(ast.alias(f"{self.package}.{alias.name}", alias.asname))
            else:  # `import a.b` loads a.b, and binds a
                top = alias.name.partition(".")[0]
                redirected.append(ast.alias(f"{self.package}.{alias.name}", top))
                redirected.append(ast.alias(f"{self.package}.{top}", top))
        return redirected

    def _is_copied(self, module: str) -> bool:
        return module.partition(".")[0] in self._copied


# Hashing


@cache
def hash_code(code: bytes) -> str:
    """Return the identity of some code and its modules, of which comments and formatting are no part."""
    hashes = {name: _hash_module(text.encode()) for name, text in _unpack_modules(code).items()}
    hashes[""] = _hash_module(code)
    return hashlib.sha256(json.dumps(hashes, sort_keys=True).encode()).hexdigest()


def _hash_module(source: bytes) -> str:
    try:
        return hash_syntax(source)
    except SyntaxError, ValueError, RecursionError:  # it is reported with its line when the module is used
        return hashlib.sha256(source).hexdigest()


def hash_syntax(source: str | bytes | ast.Module) -> str:
    """Return the SHA-256 of the syntax tree of some source; raise SyntaxError if it has none."""
    words: list[str] = []
    _write_tree(source if isinstance(source, ast.Module) else ast.parse(source), words)
    return hashlib.sha256(" ".join(words).encode()).hexdigest()


def _write_tree(node: ast.AST, words: list[str]) -> None:
    """Append the words that describe a syntax tree.

    Unlike `ast.dump`, this gives the same words in all versions of Python, because it leaves out empty fields, which
    new versions add.
    """
    words.append(type(node).__name__)
    for field in node._fields:
        value = getattr(node, field)
        if value is None or value == [] or field == "ctx":  # the place of a name says whether it is read or written
            continue
        words.append(field)
        items = value if isinstance(value, list) else [value]
        for item in items:
            is_docstring = isinstance(item, ast.Expr) and isinstance(item.value, ast.Constant)
            if not isinstance(item, ast.AST):
                words.append(ascii(item))
            elif not is_docstring:
                _write_tree(item, words)
    words.append(")")
