use folkmoot_rendezvous as _;
