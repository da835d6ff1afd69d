use folkmoot_latch as _;
