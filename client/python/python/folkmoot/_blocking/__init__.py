"""The blocking API, which the package `folkmoot` exports."""
