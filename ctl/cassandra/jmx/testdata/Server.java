import java.lang.management.ManagementFactory;
import java.net.InetAddress;
import java.rmi.registry.LocateRegistry;
import java.util.*;
import java.util.concurrent.*;
import javax.management.*;
import javax.management.openmbean.*;
import javax.management.remote.*;

/** Serves one MBean until standard input ends. The arguments are the ports of the registry and of the server. */
public class Server {
    public interface ProbeMBean {
        Map<String, Object> getValues() throws Exception;
        long getLimit();
        void setLimit(long limit);
        String echo(String s, int i, long l, double d, boolean b, String[] list, Map<String, String> map);
        void fail();
        void emit(String message);
    }

    public static class Probe extends NotificationBroadcasterSupport implements ProbeMBean {
        long limit;

        public Map<String, Object> getValues() throws Exception {
            String[] names = {"name", "size"};
            CompositeType type = new CompositeType("row", "row", names, names,
                new OpenType<?>[] {SimpleType.STRING, SimpleType.LONG});
            TabularData table = new TabularDataSupport(new TabularType("table", "table", type, names));
            table.put(new CompositeDataSupport(type, names, new Object[] {"a", 7L}));
            List<String> shared = new ArrayList<>(List.of("x"));
            Map<String, Object> values = new LinkedHashMap<>();
            values.put("numbers", Arrays.asList(-1, 1L << 40, 0.5f, 0.25, true, null));
            values.put("array", new long[] {1, -2});
            values.put("addresses", List.of(InetAddress.getByName("200.0.0.1"), InetAddress.getByName("::1")));
            values.put("sets", List.of(new TreeSet<>(shared), new HashSet<>(shared), Collections.singleton("x")));
            values.put("shared", List.of(shared, Collections.unmodifiableList(shared)));
            values.put("maps", List.of(new ConcurrentHashMap<>(Map.of(shared, 1)), Map.of("k", TimeUnit.DAYS)));
            values.put("table", table);
            return values;
        }

        public long getLimit() { return limit; }
        public void setLimit(long limit) { this.limit = limit; }
        public void fail() { throw new RuntimeException(new IllegalStateException("not now")); }

        public String echo(String s, int i, long l, double d, boolean b, String[] list, Map<String, String> map) {
            return s + " " + s.codePointCount(0, s.length()) + " " + Arrays.asList(i, l, d, b, List.of(list), map);
        }

        public void emit(String message) {
            Notification n = new Notification("progress", "repair:1", 1, message);
            n.setUserData(new HashMap<>(Map.of("type", 5)));
            sendNotification(n);
        }
    }

    public static void main(String[] args) throws Exception {
        MBeanServer beans = ManagementFactory.getPlatformMBeanServer();
        beans.registerMBean(new Probe(), new ObjectName("test:type=Probe"));
        LocateRegistry.createRegistry(Integer.parseInt(args[0]));
        JMXAuthenticator passwords = given -> {
            if (!Arrays.equals((String[]) given, new String[] {"user", "secret"}))
                throw new SecurityException("wrong password");
            return new javax.security.auth.Subject();
        };
        JMXServiceURL url = new JMXServiceURL(
            "service:jmx:rmi://127.0.0.1:" + args[1] + "/jndi/rmi://127.0.0.1:" + args[0] + "/jmxrmi");
        JMXConnectorServerFactory.newJMXConnectorServer(url, Map.of(JMXConnectorServer.AUTHENTICATOR, passwords), beans)
            .start();
        System.out.println("ready");
        System.in.read();
        System.exit(0);
    }
}
