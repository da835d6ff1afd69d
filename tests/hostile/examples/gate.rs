folkmoot_sdk::export!(folkmoot_hostile::gate::Gate);
