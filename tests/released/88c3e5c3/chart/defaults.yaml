# All values have their defaults.
{}
