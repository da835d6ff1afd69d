use folkmoot_auto_shard as _;
