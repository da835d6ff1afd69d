tls: {serverSecret: own-server, clientSecret: own-client, operatorSecret: own-operator}
backups: {claim: backups}
replace: 5f0c1d9e7a3b4c2d8e6f1a0b9c8d7e6f
acceptLoss: {cluster: 5f0c1d9e7a3b4c2d8e6f1a0b9c8d7e6f, of: [note, later-clusters]}
formerSessionTimeout: 30s
restore: {from: /backups/5f0c1d9e7a3b4c2d8e6f1a0b9c8d7e6f, again: second}
