use folkmoot_queue as _;
