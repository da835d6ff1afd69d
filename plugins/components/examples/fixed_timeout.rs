use folkmoot_fixed_timeout as _;
