use folkmoot_semaphore as _;
