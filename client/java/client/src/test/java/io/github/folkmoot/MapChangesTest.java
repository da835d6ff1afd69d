package io.github.folkmoot;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.Test;

class MapChangesTest {
  @Test
  void aReadBehindABalancerTriesNewConnectionsUntilAServerHasTheAnnouncedZxid() throws InterruptedException {
    Set<Integer> connections = ConcurrentHashMap.newKeySet();
    try (MockServer balancer = new MockServer();
        Client client = Client.connect(Config.builder().endpoints(balancer.endpoint()).build())) {
      balancer.on("/map", request -> {
        connections.add(request.getRemoteAddress().getPort());
        int zxid = connections.size() < 6 ? 7 : 9;
        return new MockServer.Reply(200, Json.object("zxid", zxid, "layout", 1).toString());
      });
      assertEquals(9, MapChanges.read(MockServer.idleSession(client), "/map", 0, 9).zxid());
    }
  }

  @Test
  void aServerThatKeepsLaggingGetsFewNewConnections() throws InterruptedException {
    Set<Integer> connections = ConcurrentHashMap.newKeySet();
    try (MockServer balancer = new MockServer();
        Client client = Client.connect(Config.builder().endpoints(balancer.endpoint()).build())) {
      balancer.on("/map", request -> {
        connections.add(request.getRemoteAddress().getPort());
        return new MockServer.Reply(200, "{}");
      });
      Session session = MockServer.idleSession(client);
      for (int attempt = 0; attempt < 60; attempt++) {
        client.transport.reconnectAtOnce();
        session.read("/map");
      }
      assertTrue(connections.size() < 50, connections.size() + " connections");
    }
  }
}
