use example_custom_rebalancer as _;
