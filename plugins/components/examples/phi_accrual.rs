use folkmoot_phi_accrual as _;
