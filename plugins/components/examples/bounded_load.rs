use folkmoot_bounded_load as _;
