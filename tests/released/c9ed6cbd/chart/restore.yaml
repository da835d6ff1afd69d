replicas: 1
tls: {serverSecret: own-server, clientSecret: own-client}
backups: {claim: backups}
replace: 5f0c1d9e7a3b4c2d8e6f1a0b9c8d7e6f
restore: {from: /backups/5f0c1d9e7a3b4c2d8e6f1a0b9c8d7e6f, toTime: "2026-12-24T18:00:00Z", acceptLoss: true}
http: {enabled: false}
zookeeper: {enabled: true, tls: false}
