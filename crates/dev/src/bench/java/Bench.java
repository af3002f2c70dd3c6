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
 * A JGroups worker for {@code cargo dev-bench}. It runs the same workload as {@code member.rs}, reads the
 * same instructions from standard input and writes the same reports to standard output.
 *
 * <p>Usage: {@code java -cp JGROUPS Bench.java CONFIG INDEX NODES CLUSTER PORT [SEQUENCER]}. Port 0
 * leaves the port to the stack file. The property {@code bench.role} names the rgroups worker role to play.
 */
public class Bench implements Receiver {
    /** Messages start with a flag, the round and a sequence number; every 64th also has its send time. */
    private static final int STAMP_EVERY = 64;
    private static final long LAST = 1L << 63;
    private static final long NUMBER = (1L << 48) - 1;

    /** The receive state for one sender, whose messages are delivered by one thread at a time. */
    private static final class Stream {
        volatile long next, bytes;
        volatile boolean over;
        final List<Long> latencies = new ArrayList<>();
    }

    private final int nodes;
    private final Map<Integer, Stream[]> rounds = new ConcurrentHashMap<>();
    private final Map<Address, Integer> indices = new ConcurrentHashMap<>();
    private volatile String failure;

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

    private int indexOf(Address member) {
        return indices.computeIfAbsent(member, m -> Integer.parseInt(NameCache.get(m).substring(1)));
    }

    @Override
    public void receive(Message message) {
        ByteBuffer head = ByteBuffer.wrap(message.getArray(), message.getOffset(), message.getLength());
        long first = head.getLong();
        long sent = head.getLong();
        Stream stream = round((int) ((first & ~LAST) >>> 48))[indexOf(message.getSrc())];
        if ((first & NUMBER) != stream.next || stream.over) {
            failure = "message " + (first & NUMBER) + " instead of " + stream.next;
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

    /** Returns the system time in nanoseconds, which is comparable across processes on this machine. */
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
            // Above flow control, SEQUENCER stalls under this load once the initial credit is exhausted.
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
        sendReport("{\"is\":\"joined\",\"took_us\":" + (System.nanoTime() - began) / 1000 + "}");
        while (channel.getView().size() < nodes
                || channel.getView().getMembers().stream().anyMatch(m -> NameCache.get(m) == null)) {
            Thread.sleep(10);
        }
        List<Address> members = new ArrayList<>(channel.getView().getMembers());
        members.sort(Comparator.comparing(bench::indexOf));
        sendReport("{\"is\":\"ready\",\"at\":null}");
        BufferedReader instructions = new BufferedReader(new InputStreamReader(System.in));
        for (String instruction; (instruction = instructions.readLine()) != null; ) {
            try {
                sendReport(caller != null ? caller.runRound(members, index, instruction)
                        : invoker != null ? invoker.runRound(members, index, instruction)
                        : bench.runRound(channel, index, instruction));
            } catch (Exception e) {
                sendReport("{\"is\":\"failed\",\"reason\":\"" + e.toString().replaceAll("[^\\w .:]", " ") + "\"}");
            }
        }
        System.exit(0);
    }

    /** The equivalent of {@code watcher.rs}. */
    private static final class Watcher implements Receiver {
        @Override
        public void viewAccepted(View view) {
            sendReport("{\"is\":\"view\",\"members\":" + view.size() + ",\"at\":" + clock() + "}");
        }
    }

    /** The equivalent of {@code caller.rs}. JGroups' RSVP has one level here: after delivery. */
    private static final class Caller implements Receiver {
        private final JChannel channel;
        private final Semaphore replies = new Semaphore(0);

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
                    replies.release();
                } else {
                    channel.send(message.getSrc(), new byte[message.getLength()]);
                }
            } catch (Exception e) {
                throw new IllegalStateException(e);
            }
        }

        String runRound(List<Address> members, int index, String instruction) throws Exception {
            Figures figures = new Figures();
            byte[] payload = new byte[(int) number(instruction, "size")];
            long timeout = number(instruction, "timeout_ms");
            boolean toAll = !instruction.contains("\"level\":null");
            for (long left = index == 0 ? number(instruction, "count") : 0; left > 0; left--) {
                long began = System.nanoTime();
                if (toAll) {
                    channel.send(new BytesMessage(null, payload).setFlag(Message.Flag.RSVP));
                } else {
                    channel.send(members.get(1), payload);
                    if (!replies.tryAcquire(timeout, TimeUnit.MILLISECONDS)) {
                        throw new TimeoutException("no reply");
                    }
                }
                figures.latencies.add(System.nanoTime() - began);
            }
            return figures.report(figures.latencies.size(), 0);
        }
    }

    /** The equivalent of {@code invoker.rs}, with a thread per caller and method ids instead of reflection. */
    private static final class Invoker {
        private static final short GET = 0, PUT = 1;
        private final RpcDispatcher rpc;
        private volatile byte[] value = new byte[0];

        Invoker(JChannel channel) {
            rpc = new RpcDispatcher(channel, this);
            rpc.setMethodInvoker((target, method, args) -> method == GET ? value : null);
        }

        String runRound(List<Address> members, int index, String instruction) throws Exception {
            Figures all = new Figures();
            value = new byte[(int) number(instruction, "size")];
            long end = all.began + number(instruction, "for_ms") * 1_000_000;
            long callers = index < number(instruction, "clients") ? number(instruction, "callers") : 0;
            var threads = Executors.newCachedThreadPool();
            List<Future<Figures>> running = new ArrayList<>();
            for (int n = 0; n < callers; n++) {
                int caller = n;
                running.add(threads.submit(() -> callUntil(end, members, index, caller, instruction)));
            }
            threads.shutdown();
            for (Future<Figures> caller : running) {
                all.latencies.addAll(caller.get().latencies);
                all.writes.addAll(caller.get().writes);
            }
            TimeUnit.NANOSECONDS.sleep(end - System.nanoTime());
            return all.report(all.latencies.size() + all.writes.size(), 0);
        }

        private Figures callUntil(long end, List<Address> members, int own, int caller, String instruction) throws Exception {
            Figures figures = new Figures();
            List<Address> copies = new ArrayList<>();
            for (int i = 1; i <= number(instruction, "copies"); i++) {
                copies.add(members.get((own + i) % members.size()));
            }
            RequestOptions options = RequestOptions.SYNC().timeout(number(instruction, "timeout_ms")).anycasting(true);
            if (instruction.contains("\"oob\":true")) {
                options.flags(Message.Flag.OOB);
            }
            long reads = number(instruction, "reads"), share = caller * 29 % 100;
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
                    throw new TimeoutException("not all members responded to a write");
                }
            }
            return figures;
        }
    }

    /** The measurements of a round, which starts when this object is created. */
    private static final class Figures {
        final long began = System.nanoTime(), cpu = processorTime();
        final List<Long> latencies = new ArrayList<>(), writes = new ArrayList<>();

        String report(long delivered, long bytes) {
            return "{\"is\":\"done\",\"delivered\":" + delivered + ",\"bytes\":" + bytes
                    + ",\"wall_us\":" + (System.nanoTime() - began) / 1000 + ",\"cpu_us\":" + (processorTime() - cpu) / 1000
                    + ",\"peak_kb\":" + peak() + ",\"latency\":" + counted(latencies) + ",\"writes\":" + counted(writes)
                    + ",\"retransmitted\":0,\"datagrams_sent\":0,\"blocked_ms\":0,\"turns\":0}";
        }

        private static List<List<Long>> counted(List<Long> values) {
            return values.stream().map(v -> List.of(v, 1L)).toList();
        }
    }

    private String runRound(JChannel channel, int index, String instruction) throws Exception {
        int number = (int) number(instruction, "number");
        int senders = (int) number(instruction, "senders");
        int size = (int) number(instruction, "size");
        long count = number(instruction, "count");
        Figures figures = new Figures();
        long began = figures.began;
        Stream[] streams = round(number);
        Thread sending = new Thread(() -> send(channel, number, size, count, began + number(instruction, "for_ms") * 1_000_000));
        if (index < senders) {
            sending.start();
        }
        long lastReport = began;
        while (!over(streams, senders)) {
            Thread.sleep(1);
            if (failure != null) {
                return "{\"is\":\"failed\",\"reason\":\"" + failure + "\"}";
            }
            if (System.nanoTime() - lastReport > 500_000_000L) {
                lastReport = System.nanoTime();
                sendReport("{\"is\":\"progress\",\"delivered\":" + sum(streams) + "}");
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
            failure = String.valueOf(e).replace('"', '\'');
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

    /** Returns the peak resident memory of the process in kB, or 0 if the OS does not report it. */
    private static long peak() {
        try {
            for (String line : Files.readAllLines(Path.of("/proc/self/status"))) {
                if (line.startsWith("VmHWM:")) {
                    return Long.parseLong(line.replaceAll("[^0-9]", ""));
                }
            }
        } catch (Exception e) {
            // /proc is not available on this system.
        }
        return 0;
    }

    /** Returns a numeric field of an instruction, or -1 if it is missing. */
    private static long number(String instruction, String name) {
        Matcher m = Pattern.compile("\"" + name + "\":([0-9]+)").matcher(instruction);
        return m.find() ? Long.parseLong(m.group(1)) : -1;
    }

    private static synchronized void sendReport(String line) {
        System.out.println(line);
        System.out.flush();
    }
}
