"""Write the catalogue, the README's picture, and the sources from which Sphinx builds the site; see `make docs`."""
