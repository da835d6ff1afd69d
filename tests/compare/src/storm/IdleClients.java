import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.HostProvider;

/**
 * {@code IdleClients COUNT PLACE ENDPOINT...}: starts clients of the server at this place, and prints
 * the lines of {@code idle_clients.rs}.
 */
public final class IdleClients {
    private static final int TIMEOUT_MS = 10_000;
    private static final long REPORT_EVERY_MS = 200;

    private static final AtomicLong OPENED = new AtomicLong();
    private static final AtomicLong ACTIVE = new AtomicLong();
    private static final AtomicLong LOST = new AtomicLong();
    private static final AtomicLongArray LEFT = new AtomicLongArray(3);
    private static final AtomicLong CONNECTED_AT_MS = new AtomicLong();

    private IdleClients() {}

    public static void main(String[] arguments) throws Exception {
        List<InetSocketAddress> servers = new ArrayList<>();
        for (String endpoint : List.of(arguments).subList(2, arguments.length)) {
            String[] parts = endpoint.split(":");
            servers.add(new InetSocketAddress(parts[0], Integer.parseInt(parts[1])));
        }
        for (int client = 0; client < Integer.parseInt(arguments[0]); client++) {
            Hosts hosts = new Hosts(servers, Integer.parseInt(arguments[1]), client);
            new ZooKeeper(arguments[2], TIMEOUT_MS, new States(), false, hosts);
        }
        while (true) {
            long due = System.currentTimeMillis() + REPORT_EVERY_MS;
            Thread.sleep(REPORT_EVERY_MS);
            long late = Math.max(0, System.currentTimeMillis() - due);
            String left = LEFT.get(0) + " " + LEFT.get(1) + " " + LEFT.get(2);
            String sessions = OPENED + " " + ACTIVE + " " + LOST;
            System.out.println(
                System.currentTimeMillis() + " " + sessions + " " + CONNECTED_AT_MS + " " + late + " " + left);
        }
    }

    /** Counts the states of one client. */
    private static final class States implements Watcher {
        private boolean isOpen;
        private boolean isActive;

        @Override
        public void process(WatchedEvent event) {
            boolean isConnected = event.getState() == Event.KeeperState.SyncConnected;
            ACTIVE.addAndGet((isConnected ? 1 : 0) - (isActive ? 1 : 0));
            isActive = isConnected;
            if (isConnected) {
                OPENED.addAndGet(isOpen ? 0 : 1);
                isOpen = true;
                CONNECTED_AT_MS.set(System.currentTimeMillis());
            } else if (event.getState() == Event.KeeperState.Expired) {
                LOST.incrementAndGet();
            }
        }
    }

    /** The library's round over all servers, but from a given one instead of a random one. */
    private static final class Hosts implements HostProvider {
        private final List<InetSocketAddress> servers;
        /** Half of the clients go round in each direction. */
        private final int step;
        private int present;
        private boolean hasConnected;
        private int failures;

        Hosts(List<InetSocketAddress> servers, int first, int client) {
            this.servers = servers;
            this.step = client % 2 == 0 ? 1 : servers.size() - 1;
            this.present = (first + servers.size() - step) % servers.size();
        }

        @Override
        public int size() {
            return servers.size();
        }

        @Override
        public InetSocketAddress next(long pauseMs) {
            if (hasConnected && failures == 0) {
                LEFT.incrementAndGet(present);
            }
            if (failures > 0 && failures % size() == 0) {
                try {
                    Thread.sleep(pauseMs);
                } catch (InterruptedException interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
            failures++;
            present = (present + step) % size();
            return servers.get(present);
        }

        @Override
        public void onConnected() {
            hasConnected = true;
            failures = 0;
        }

        @Override
        public boolean updateServerList(Collection<InetSocketAddress> all, InetSocketAddress current) {
            return false;
        }
    }
}
