use folkmoot_sticky_balanced as _;
