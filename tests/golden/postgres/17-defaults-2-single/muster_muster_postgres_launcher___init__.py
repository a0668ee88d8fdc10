"""Runs Patroni with Muster's extensions."""
