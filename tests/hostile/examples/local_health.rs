use example_local_health as _;
