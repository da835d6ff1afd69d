use example_reboot_permits as _;
