use example_four_eyes as _;
