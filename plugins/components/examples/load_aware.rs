use folkmoot_load_aware as _;
