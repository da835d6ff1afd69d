use folkmoot_lock as _;
