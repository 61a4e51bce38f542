"""Inputs and tables of cases that several tests share."""
