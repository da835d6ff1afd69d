use folkmoot_barrier as _;
