use example_once_per_period as _;
