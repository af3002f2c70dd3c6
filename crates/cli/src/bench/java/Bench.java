import com.sun.management.OperatingSystemMXBean;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jgroups.Address;
import org.jgroups.BytesMessage;
import org.jgroups.JChannel;
import org.jgroups.Message;
import org.jgroups.Receiver;
import org.jgroups.View;
import org.jgroups.blocks.MethodCall;
import org.jgroups.blocks.RequestOptions;
import org.jgroups.blocks.RpcDispatcher;
import org.jgroups.protocols.RSVP;
import org.jgroups.protocols.SEQUENCER;
import org.jgroups.protocols.pbcast.GMS;
import org.jgroups.protocols.TP;
import org.jgroups.stack.ProtocolStack;
import org.jgroups.util.NameCache;

/**
 * A JGroups member that takes part in the rounds of {@code rgroups bench}: the same load, the same
 * orders on standard input, the same reports on standard output as {@code member.rs}. Started as
 * {@code java -cp JGROUPS Bench.java CONFIG INDEX NODES CLUSTER PORT [SEQUENCER]}; a port of 0 is any. The property
 * {@code bench.role} names the process of ours that it stands in for.
 */
public class Bench implements Receiver {
    /** A message begins with kind, round and number, and for one in so many with the time it was sent. */
    private static final int STAMP_EVERY = 64;
    private static final long LAST = 1L << 63;
    private static final long NUMBER = (1L << 48) - 1;

    /** What has been received of one sender. One thread at a time delivers its messages. */
    private static final class Stream {
        volatile long next, bytes;
        volatile boolean over;
        final List<Long> latencies = new ArrayList<>();
    }

    private final int nodes;
    private final Map<Integer, Stream[]> rounds = new ConcurrentHashMap<>();
    private final Map<Address, Integer> places = new ConcurrentHashMap<>();
    private volatile String wrong;

    private Bench(int nodes) {
        this.nodes = nodes;
    }

    private Stream[] round(int number) {
        return rounds.computeIfAbsent(number, n -> {
            Stream[] streams = new Stream[nodes];
            for (int i = 0; i < nodes; i++) {
                streams[i] = new Stream();
            }
            return streams;
        });
    }

    private int place(Address member) {
        return places.computeIfAbsent(member, m -> Integer.parseInt(NameCache.get(m).substring(1)));
    }

    @Override
    public void receive(Message message) {
        ByteBuffer head = ByteBuffer.wrap(message.getArray(), message.getOffset(), message.getLength());
        long first = head.getLong();
        long sent = head.getLong();
        Stream stream = round((int) ((first & ~LAST) >>> 48))[place(message.getSrc())];
        if ((first & NUMBER) != stream.next || stream.over) {
            wrong = "message " + (first & NUMBER) + " instead of " + stream.next;
        }
        if ((first & LAST) != 0) {
            stream.over = true;
            return;
        }
        stream.next++;
        stream.bytes += message.getLength();
        if (sent != 0) {
            synchronized (stream.latencies) {
                stream.latencies.add(Math.max(1, clock() - sent));
            }
        }
    }

    /** Nanoseconds of the clock that all processes of the machine share. */
    private static long clock() {
        Instant now = Instant.now();
        return now.getEpochSecond() * 1_000_000_000L + now.getNano();
    }

    public static void main(String[] args) throws Exception {
        int index = Integer.parseInt(args[1]);
        int nodes = Integer.parseInt(args[2]);
        JChannel channel = new JChannel(args[0]).name("M" + index);
        TP transport = channel.getProtocolStack().getTransport();
        transport.getDiagnosticsHandler().setEnabled(false);
        int port = Integer.parseInt(args[4]);
        if (port > 0) {
            transport.setBindPort(port);
            transport.setPortRange(nodes);
        }
        if (args.length > 5) {
            // Above flow control it stands still under this load, when the first credit is used up.
            channel.getProtocolStack()
                    .insertProtocol(new SEQUENCER(), ProtocolStack.Position.ABOVE, GMS.class);
        }
        Bench bench = new Bench(nodes);
        String role = System.getProperty("bench.role");
        Caller caller = role.equals("Caller") ? new Caller(channel) : null;
        Invoker invoker = role.equals("Invoker") ? new Invoker(channel) : null;
        if (invoker == null) {
            channel.setReceiver(caller != null ? caller : role.equals("Watcher") ? new Watcher() : bench);
        }
        long began = System.nanoTime();
        channel.connect(args[3]);
        say("{\"is\":\"joined\",\"took_us\":" + (System.nanoTime() - began) / 1000 + "}");
        while (channel.getView().size() < nodes
                || channel.getView().getMembers().stream().anyMatch(m -> NameCache.get(m) == null)) {
            Thread.sleep(10);
        }
        List<Address> members = new ArrayList<>(channel.getView().getMembers());
        members.sort(Comparator.comparing(bench::place));
        say("{\"is\":\"ready\",\"at\":null}");
        BufferedReader orders = new BufferedReader(new InputStreamReader(System.in));
        for (String order; (order = orders.readLine()) != null; ) {
            try {
                say(caller != null ? caller.takePart(members, index, order)
                        : invoker != null ? invoker.takePart(members, index, order)
                        : bench.takePart(channel, index, order));
            } catch (Exception e) {
                say("{\"is\":\"failed\",\"reason\":\"" + e.toString().replaceAll("[^\\w .:]", " ") + "\"}");
            }
        }
        System.exit(0);
    }

    /** As {@code watcher.rs}. */
    private static final class Watcher implements Receiver {
        @Override
        public void viewAccepted(View view) {
            say("{\"is\":\"view\",\"members\":" + view.size() + ",\"at\":" + clock() + "}");
        }
    }

    /** As {@code caller.rs}. RSVP of JGroups has one level here: after delivery. */
    private static final class Caller implements Receiver {
        private final JChannel channel;
        private final Semaphore answers = new Semaphore(0);

        Caller(JChannel channel) throws Exception {
            this.channel = channel;
            RSVP rsvp = new RSVP();
            channel.getProtocolStack().insertProtocolAtTop(rsvp);
            rsvp.setProtocolStack(channel.getProtocolStack());
            rsvp.init();
        }

        @Override
        public void receive(Message message) {
            if (message.getDest() == null) {
                return;
            }
            try {
                if (channel.getName().equals("M0")) {
                    answers.release();
                } else {
                    channel.send(message.getSrc(), new byte[message.getLength()]);
                }
            } catch (Exception e) {
                throw new IllegalStateException(e);
            }
        }

        String takePart(List<Address> members, int index, String order) throws Exception {
            Figures figures = new Figures();
            byte[] payload = new byte[(int) number(order, "size")];
            long timeout = number(order, "timeout_ms");
            boolean toAll = !order.contains("\"level\":null");
            for (long left = index == 0 ? number(order, "count") : 0; left > 0; left--) {
                long began = System.nanoTime();
                if (toAll) {
                    channel.send(new BytesMessage(null, payload).setFlag(Message.Flag.RSVP));
                } else {
                    channel.send(members.get(1), payload);
                    if (!answers.tryAcquire(timeout, TimeUnit.MILLISECONDS)) {
                        throw new TimeoutException("no answer");
                    }
                }
                figures.latencies.add(System.nanoTime() - began);
            }
            return figures.report(figures.latencies.size(), 0);
        }
    }

    /** As {@code invoker.rs}: a thread for each caller, methods by number and without reflection. */
    private static final class Invoker {
        private static final short GET = 0, PUT = 1;
        private final RpcDispatcher rpc;
        private volatile byte[] value = new byte[0];

        Invoker(JChannel channel) {
            rpc = new RpcDispatcher(channel, this);
            rpc.setMethodInvoker((target, method, args) -> method == GET ? value : null);
        }

        String takePart(List<Address> members, int index, String order) throws Exception {
            Figures all = new Figures();
            value = new byte[(int) number(order, "size")];
            long end = all.began + number(order, "for_ms") * 1_000_000;
            long callers = index < number(order, "clients") ? number(order, "callers") : 0;
            var threads = Executors.newCachedThreadPool();
            List<Future<Figures>> running = new ArrayList<>();
            for (int n = 0; n < callers; n++) {
                int caller = n;
                running.add(threads.submit(() -> callUntil(end, members, index, caller, order)));
            }
            threads.shutdown();
            for (Future<Figures> caller : running) {
                all.latencies.addAll(caller.get().latencies);
                all.writes.addAll(caller.get().writes);
            }
            TimeUnit.NANOSECONDS.sleep(end - System.nanoTime());
            return all.report(all.latencies.size() + all.writes.size(), 0);
        }

        private Figures callUntil(long end, List<Address> members, int own, int caller, String order) throws Exception {
            Figures figures = new Figures();
            List<Address> copies = new ArrayList<>();
            for (int i = 1; i <= number(order, "copies"); i++) {
                copies.add(members.get((own + i) % members.size()));
            }
            RequestOptions options = RequestOptions.SYNC().timeout(number(order, "timeout_ms")).anycasting(true);
            if (order.contains("\"oob\":true")) {
                options.flags(Message.Flag.OOB);
            }
            long reads = number(order, "reads"), share = caller * 29 % 100;
            int to = caller;
            for (long began; (began = System.nanoTime()) < end; ) {
                share += reads;
                if (share >= 100) {
                    share -= 100;
                    rpc.callRemoteMethod(members.get(++to % members.size()), new MethodCall(GET, 0L), options);
                    figures.latencies.add(System.nanoTime() - began);
                } else if (rpc.callRemoteMethods(copies, new MethodCall(PUT, 0L, value), options).numReceived() == copies.size()) {
                    figures.writes.add(System.nanoTime() - began);
                } else {
                    throw new TimeoutException("a write was not answered by all");
                }
            }
            return figures;
        }
    }

    /** What is told of a round, which begins when this is made. */
    private static final class Figures {
        final long began = System.nanoTime(), cpu = processorTime();
        final List<Long> latencies = new ArrayList<>(), writes = new ArrayList<>();

        String report(long delivered, long bytes) {
            return "{\"is\":\"done\",\"delivered\":" + delivered + ",\"bytes\":" + bytes
                    + ",\"wall_us\":" + (System.nanoTime() - began) / 1000 + ",\"cpu_us\":" + (processorTime() - cpu) / 1000
                    + ",\"peak_kb\":" + peak() + ",\"latency\":" + counted(latencies) + ",\"writes\":" + counted(writes)
                    + ",\"retransmitted\":0,\"datagrams_sent\":0,\"blocked_ms\":0,\"turns\":0,\"lost\":0}";
        }

        private static List<List<Long>> counted(List<Long> values) {
            return values.stream().map(v -> List.of(v, 1L)).toList();
        }
    }

    private String takePart(JChannel channel, int index, String order) throws Exception {
        int number = (int) number(order, "number");
        int senders = (int) number(order, "senders");
        int size = (int) number(order, "size");
        long count = number(order, "count");
        Figures figures = new Figures();
        long began = figures.began;
        Stream[] streams = round(number);
        Thread sending = new Thread(() -> send(channel, number, size, count, began + number(order, "for_ms") * 1_000_000));
        if (index < senders) {
            sending.start();
        }
        long told = began;
        while (!over(streams, senders)) {
            Thread.sleep(1);
            if (wrong != null) {
                return "{\"is\":\"failed\",\"reason\":\"" + wrong + "\"}";
            }
            if (System.nanoTime() - told > 500_000_000L) {
                told = System.nanoTime();
                say("{\"is\":\"progress\",\"delivered\":" + sum(streams) + "}");
            }
        }
        sending.join();
        rounds.remove(number - 1);
        long bytes = 0;
        for (Stream s : streams) {
            bytes += s.bytes;
            synchronized (s.latencies) {
                figures.latencies.addAll(s.latencies);
            }
        }
        return figures.report(sum(streams), bytes);
    }

    private void send(JChannel channel, int round, int size, long count, long end) {
        try {
            long n = 0;
            while (count >= 0 ? n < count : n % STAMP_EVERY != 0 || System.nanoTime() < end) {
                channel.send(null, message(size, (long) round << 48 | n, n % STAMP_EVERY == 0));
                n++;
            }
            channel.send(null, message(size, LAST | (long) round << 48 | n, false));
        } catch (Exception e) {
            wrong = String.valueOf(e).replace('"', '\'');
        }
    }

    private static byte[] message(int size, long first, boolean stamped) {
        byte[] bytes = new byte[size];
        ByteBuffer.wrap(bytes).putLong(first).putLong(stamped ? clock() : 0);
        return bytes;
    }

    private static boolean over(Stream[] streams, int senders) {
        for (int i = 0; i < senders; i++) {
            if (!streams[i].over) {
                return false;
            }
        }
        return true;
    }

    private static long sum(Stream[] streams) {
        long sum = 0;
        for (Stream s : streams) {
            sum += s.next;
        }
        return sum;
    }

    private static long processorTime() {
        return ((OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean()).getProcessCpuTime();
    }

    /** The largest memory of the process so far, in kB; 0 where the system does not tell. */
    private static long peak() {
        try {
            for (String line : Files.readAllLines(Path.of("/proc/self/status"))) {
                if (line.startsWith("VmHWM:")) {
                    return Long.parseLong(line.replaceAll("[^0-9]", ""));
                }
            }
        } catch (Exception e) {
            // Not on this system.
        }
        return 0;
    }

    /** A number of an order; -1 if it has none. */
    private static long number(String order, String name) {
        Matcher m = Pattern.compile("\"" + name + "\":([0-9]+)").matcher(order);
        return m.find() ? Long.parseLong(m.group(1)) : -1;
    }

    private static synchronized void say(String line) {
        System.out.println(line);
        System.out.flush();
    }
}
