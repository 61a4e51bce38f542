"""Provisioners create, list and destroy the machines of a run; everything after that is the same for all of them."""
