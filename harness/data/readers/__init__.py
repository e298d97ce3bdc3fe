"""Read datasets in the form in which their owners distribute them, with one module for each dataset.

The modules of public datasets all define the same names, which `DatasetReader` in preparation/catalogue.py explains.
"""
