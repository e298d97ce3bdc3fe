"""Read datasets in the form in which their owners distribute them; a module has a dataset, or a family of them.

Functions whose names begin with `read` turn the original files into a `Source` object. Functions whose names begin with
`stand_in` write a tiny generated dataset with the layout of the original files. `WHERE` says where to get the real
dataset, unless it has a constant of its own, such as `WHERE_CARS`.
"""
