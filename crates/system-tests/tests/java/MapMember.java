import java.io.BufferedReader;
import java.io.DataInput;
import java.io.DataOutput;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import org.jgroups.JChannel;
import org.jgroups.Message;
import org.jgroups.Version;
import org.jgroups.View;
import org.jgroups.blocks.ReplicatedHashMap;
import org.jgroups.protocols.FRAG2;
import org.jgroups.protocols.FragHeader;
import org.jgroups.stack.Protocol;
import org.jgroups.stack.ProtocolStack;
import org.jgroups.util.NameCache;
import org.jgroups.util.Streamable;

/**
 * A JGroups member with a ReplicatedHashMap. Usage: {@code java MapMember CONFIG NAME CLUSTER}.
 *
 * <p>Reads map operations from standard input, with values written as {@code TYPE:VALUE}, and
 * prints {@code result ...}. {@code list} prints {@code entry KEY = VALUE} for each entry.
 */
public class MapMember extends ReplicatedHashMap<Object, Object> {
    private static final long STATE_TIMEOUT = 20_000;
    private static final long UPDATE_TIMEOUT = 5_000;

    private final FragmentGate gate = new FragmentGate();
    private volatile boolean isWriting = true;
    private final Thread writer = new Thread(this::writeDistinctKeys);

    MapMember(JChannel channel) {
        super(channel);
    }

    public static void main(String[] args) throws Exception {
        say("versions JGroups " + Version.description + ", Java " + System.getProperty("java.version"));
        JChannel channel = new JChannel(args[0]).name(args[1]);
        MapMember map = new MapMember(channel);
        map.setBlockingUpdates(true);
        channel.connect(args[2]);
        say("members " + channel.getView().size());
        map.start(STATE_TIMEOUT);
        say("joined");
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.trim().split(" ");
            map.obey(words);
            say("done " + line);
        }
        System.exit(0);
    }

    private void obey(String[] words) throws Exception {
        Object[] v = new Object[words.length];
        for (int i = 1; i < words.length; i++) {
            v[i] = value(words[i]);
        }
        switch (words[0]) {
            case "put" -> result(put(v[1], v[2]));
            case "putIfAbsent" -> result(putIfAbsent(v[1], v[2]));
            case "remove" -> result(remove(v[1]));
            case "removeIf" -> result(remove(v[1], v[2]));
            case "replace" -> result(replace(v[1], v[2]));
            case "replaceIf" -> result(replace(v[1], v[2], v[3]));
            case "clear" -> clear();
            case "putAll" -> {
                Map<Object, Object> all = new HashMap<>();
                for (int i = 1; i + 1 < words.length; i += 2) {
                    all.put(v[i], v[i + 1]);
                }
                putAll(all);
            }
            case "putAllKinds" -> {
                for (int i = 0; i < Samples.maps(0, 0).size(); i++) {
                    putAll(Samples.maps(i, "kind").get(i));
                }
            }
            case "putSamples" -> Samples.entries().forEach(this::put);
            case "putAllSamples" -> putAll(Samples.entries());
            case "checkSamples" -> {
                Map<Object, Object> wrong = Samples.entries();
                wrong.entrySet().removeIf(e -> e.getKey() instanceof String
                        ? e.getValue().toString().equals(String.valueOf(get(e.getKey())))
                        : e.getValue().equals(get(e.getKey())));
                say("wrong " + wrong.keySet());
            }
            case "removeSamples" -> Samples.keys().forEach(key -> remove(key.second(), key.first()));
            case "putOwnMap" -> putAll(new Samples.OwnMap());
            case "putAddress" -> put("address", getLocalAddress());
            case "putStreamable" -> put(new Marker(), 1);
            case "startWriting" -> writer.start();
            case "stopWriting" -> {
                isWriting = false;
                writer.join();
            }
            case "beginLargePut" -> {
                getChannel().getProtocolStack().insertProtocol(gate, ProtocolStack.Position.BELOW, FRAG2.class);
                new Thread(() -> put("large", new byte[100_000])).start();
                gate.reached.join();
            }
            case "finishLargePut" -> gate.opened.complete(null);
            case "leave" -> stop();
            case "many" -> {
                int times = (Integer) v[1];
                for (int i = 0; i < times; i++) {
                    put("key " + i % 10, i);
                }
            }
            case "list" -> {
                TreeSet<String> lines = new TreeSet<>();
                forEach((key, value) -> lines.add("entry " + show(key) + " = " + show(value)));
                lines.forEach(MapMember::say);
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    /** A blocking {@code put} also returns when it times out, so an application counts both alike. */
    private void writeDistinctKeys() {
        setTimeout(UPDATE_TIMEOUT);
        for (int i = 0; isWriting; i++) {
            String key = getChannel().getName() + "-" + i;
            put(key, 0);
            say("acknowledged " + key);
        }
        // BARRIER can drop a state provider's own multicast, which NAKACK2 then delivers only with
        // that member's next one.
        remove("absent");
    }

    /** Holds back the second fragment of a message until it is opened, as a lack of credit would. */
    static class FragmentGate extends Protocol {
        final CompletableFuture<Void> reached = new CompletableFuture<>();
        final CompletableFuture<Void> opened = new CompletableFuture<>();

        @Override
        public Object down(Message message) {
            FragHeader header = message.getHeader(up_prot.getId());
            if (header != null && header.frag_id == 1) {
                reached.complete(null);
                opened.join();
            }
            return down_prot.down(message);
        }
    }

    public static class Marker implements Streamable {
        @Override
        public void writeTo(DataOutput out) {}

        @Override
        public void readFrom(DataInput in) {}
    }

    private static void result(Object result) {
        say("result " + show(result));
    }

    private static Object value(String word) {
        String[] parts = word.split(":", 2);
        return switch (parts[0]) {
            case "bool" -> Boolean.valueOf(parts[1]);
            case "byte" -> Byte.valueOf(parts[1]);
            case "short" -> Short.valueOf(parts[1]);
            case "int" -> Integer.valueOf(parts[1]);
            case "long" -> Long.valueOf(parts[1]);
            case "double" -> Double.valueOf(parts[1]);
            case "string" -> parts[1];
            case "bytes" -> HexFormat.of().parseHex(parts[1]);
            default -> throw new IllegalArgumentException(word);
        };
    }

    private static String show(Object value) {
        if (value instanceof byte[] bytes) {
            return "bytes:" + HexFormat.of().formatHex(bytes);
        }
        if (value == null) {
            return "null";
        }
        String type = switch (value.getClass().getSimpleName()) {
            case "Boolean" -> "bool";
            case "Integer" -> "int";
            default -> value.getClass().getSimpleName().toLowerCase();
        };
        return type + ":" + value;
    }

    @Override
    public void viewAccepted(View view) {
        super.viewAccepted(view);
        var names = view.getMembers().stream().map(m -> String.valueOf(NameCache.get(m))).toList();
        say("view " + view.getViewId().getId() + " " + String.join(",", names));
    }

    private static synchronized void say(String line) {
        System.out.println(line);
        System.out.flush();
    }
}
