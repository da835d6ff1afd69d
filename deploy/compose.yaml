# Three servers with the standard plugins, on one machine. docs/operate/deploy.md has the commands.
name: folkmoot

x-folkmoot: &folkmoot
  image: ${FOLKMOOT_IMAGE:-localhost/folkmoot:0.1.3}
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  volumes: [cluster:/var/lib/folkmoot]
  environment:
    FOLKMOOT_CONTEXT: /var/lib/folkmoot/context.toml

x-server: &server
  <<: *folkmoot
  restart: unless-stopped
  mem_limit: 1g
  depends_on:
    init: { condition: service_completed_successfully }

services:
  init:
    <<: *folkmoot
    command:
      - init
      - --servers=1=server-1:7101/7201,2=server-2:7101/7202,3=server-3:7101/7203
      - --out=/var/lib/folkmoot
      - --keep-existing

  server-1:
    <<: *server
    command: [server, --config, server-1/server.toml]
    ports: ["127.0.0.1:7201:7201/udp", "127.0.0.1:7201:7201/tcp"]
  server-2:
    <<: *server
    command: [server, --config, server-2/server.toml]
    ports: ["127.0.0.1:7202:7202/udp", "127.0.0.1:7202:7202/tcp"]
  server-3:
    <<: *server
    command: [server, --config, server-3/server.toml]
    ports: ["127.0.0.1:7203:7203/udp", "127.0.0.1:7203:7203/tcp"]

  plugins:
    <<: *folkmoot
    command: [plugin, install, --standard]
    restart: on-failure
    depends_on: [server-1, server-2, server-3]

volumes:
  cluster:
