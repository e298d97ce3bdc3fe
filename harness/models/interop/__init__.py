"""Read the encoders of other projects without running their code, and build their networks. Start with reading.py.

hub.py and import_options.py need no torch, so that commands can import them.
"""
