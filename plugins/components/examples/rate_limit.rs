use folkmoot_rate_limit as _;
