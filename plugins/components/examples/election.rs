use folkmoot_election as _;
