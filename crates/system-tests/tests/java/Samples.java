import java.io.*;
import java.lang.reflect.*;
import java.math.BigDecimal;
import java.time.*;
import java.util.*;
import java.util.concurrent.*;

/**
 * Objects and maps that cover the grammar of Java serialization. {@code java Samples.java} prints
 * the golden vectors in crates/wire/testdata/vectors/java_streams.json.
 */
public class Samples {
    record Pair(Object first, Object second) implements Serializable {}

    /** Has a {@code writeObject} method that does not write the fields first. */
    static class Custom implements Serializable {
        int id = 5;
        String name = "n";

        private void writeObject(ObjectOutputStream out) throws IOException {
            out.writeInt(id);
            out.writeObject(name);
        }

        private void readObject(ObjectInputStream in) throws IOException, ClassNotFoundException {
            id = in.readInt();
            name = (String) in.readObject();
        }

        @Override
        public String toString() {
            return id + name;
        }
    }

    static class Cycle extends Date {
        final Object self = this;

        Cycle() {
            super(7);
        }

        @Override
        public String toString() {
            return "cyclic " + (self == this);
        }
    }

    record Handler() implements InvocationHandler, Serializable {
        @Override
        public Object invoke(Object proxy, Method method, Object[] args) {
            return "proxy";
        }
    }

    /** A map whose entries only its own code can find. */
    static class OwnMap extends AbstractMap<Object, Object> implements Serializable {
        @Override
        public Set<Entry<Object, Object>> entrySet() {
            return Set.of(Map.entry("own", 1));
        }
    }

    /** Returns pairs of equal keys. Some have different streams. */
    static List<Pair> keys() {
        Set<Object> sparse = new HashSet<>(1024);
        sparse.addAll(List.of(1, 16));
        UUID id = new UUID(1, 2);
        return List.of(
                new Pair(id, new UUID(1, 2)),
                new Pair(new UUID(1, 3), new UUID(1, 3)),
                new Pair(new Date(5), new Date(5)),
                new Pair(LocalDate.of(2020, 1, 2), LocalDate.parse("2020-01-02")),
                new Pair(new BigDecimal("1.50"), BigDecimal.valueOf(150, 2)),
                new Pair(DayOfWeek.MONDAY, DayOfWeek.of(1)),
                new Pair(new Pair("MONDAY", DayOfWeek.MONDAY), new Pair(new String("MONDAY"), DayOfWeek.MONDAY)),
                new Pair(new Pair("x", "x"), new Pair("x", new String("x"))),
                new Pair(new Pair(id, id), new Pair(id, new UUID(1, 2))),
                new Pair(new ArrayList<>(List.of(1, 16)), List.of(1, 16)),
                new Pair(Arrays.asList(16, 1), Collections.unmodifiableList(new LinkedList<>(List.of(16, 1)))),
                new Pair(new TreeSet<>(Set.of(1, 2)), Set.of(2, 1)),
                new Pair(new HashSet<>(List.of(1, 16)), sparse),
                new Pair(Map.of(1, 16), new TreeMap<>(Map.of(1, 16))));
    }

    /** Returns a map with the first key of each pair, and values that cannot be keys. */
    static Map<Object, Object> entries() {
        Map<Object, Object> entries = new LinkedHashMap<>();
        for (Pair key : keys()) {
            entries.put(key.first(), key.second());
        }
        entries.put("custom", new Custom());
        entries.put("cycle", new Cycle());
        entries.put("class", UUID.class);
        entries.put("bits", BitSet.valueOf(new long[] {1, 2}));
        Class<?>[] interfaces = {Runnable.class};
        entries.put("proxy", List.of(Proxy.newProxyInstance(Samples.class.getClassLoader(), interfaces, new Handler())));
        return entries;
    }

    /** Returns the map {@code key=value} in each implementation. */
    static List<Map<Object, Object>> maps(Object key, Object value) {
        Map<Object, Object> map = Map.of(key, value);
        TreeMap<Object, Object> reversed = new TreeMap<>(Collections.reverseOrder());
        reversed.putAll(map);
        Properties properties = new Properties();
        properties.putAll(map);
        return List.of(
                map, new HashMap<>(map), new LinkedHashMap<>(map), new TreeMap<>(map), reversed,
                new Hashtable<>(map), properties, new IdentityHashMap<>(map), new ConcurrentHashMap<>(map),
                new ConcurrentSkipListMap<>(map), new HashMap<>(map) {}, Collections.singletonMap(key, value),
                Collections.unmodifiableMap(Collections.synchronizedMap(map)),
                Collections.unmodifiableNavigableMap(reversed),
                Collections.checkedMap(map, Object.class, Object.class));
    }

    public static void main(String[] args) {
        List<String> vectors = new ArrayList<>();
        List<Map<?, ?>> maps = new ArrayList<>(maps("k", 1));
        maps.addAll(List.of(Map.of(), Collections.emptyMap(), Map.of("a", 1, "b", 2), entries()));
        maps.add(new EnumMap<>(Map.of(DayOfWeek.MONDAY, 1)));
        for (Map<?, ?> map : maps) {
            var entries = map.entrySet().stream().map(e -> List.of(hex(e.getKey()), hex(e.getValue())));
            vectors.add(vector("java_map", map, "entries", entries.toList()));
        }
        for (Pair key : keys()) {
            vectors.add(vector("java_key", key.first(), "equal", hex(key.second())));
        }
        vectors.add(vector("java_class", Object.class, "class", "\"java.lang.Object\""));
        System.out.println("[\n" + String.join(",\n", vectors) + "\n]");
    }

    private static String vector(String kind, Object object, String field, Object json) {
        return "{\"name\": \"%s\", \"kind\": \"%s\", \"hex\": %s, \"fields\": {\"%s\": %s}}"
                .formatted(object.getClass().getName(), kind, hex(object), field, json);
    }

    private static String hex(Object object) {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        try (ObjectOutputStream out = new ObjectOutputStream(bytes)) {
            out.writeObject(object);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        return '"' + HexFormat.of().formatHex(bytes.toByteArray()) + '"';
    }
}
