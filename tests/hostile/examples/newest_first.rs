use example_newest_first as _;
