use folkmoot_counter as _;
