import java.io.BufferedReader;
import java.io.DataInput;
import java.io.DataOutput;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Random;
import java.util.function.Supplier;
import org.jgroups.BytesMessage;
import org.jgroups.CompositeMessage;
import org.jgroups.Header;
import org.jgroups.JChannel;
import org.jgroups.Message;
import org.jgroups.ObjectMessage;
import org.jgroups.conf.ClassConfigurator;
import org.jgroups.util.SizeStreamable;

/**
 * A JGroups member that sends classes of its own. Usage: {@code java OwnClasses CONFIG NAME CLUSTER}.
 *
 * <p>The command {@code COUNT KIND...} multicasts COUNT messages, which have the given kinds in turn.
 */
public class OwnClasses {
    /** A number and further bytes. */
    public static class Order implements SizeStreamable {
        int number;
        byte[] note;

        @Override
        public int serializedSize() {
            return 2 * Integer.BYTES + note.length;
        }

        @Override
        public void writeTo(DataOutput out) throws IOException {
            out.writeInt(number);
            out.writeInt(note.length);
            out.write(note);
        }

        @Override
        public void readFrom(DataInput in) throws IOException {
            number = in.readInt();
            note = new byte[in.readInt()];
            in.readFully(note);
        }
    }

    public static class Trace extends Header {
        static final short ID = 1900;
        int number;

        @Override
        public short getMagicId() {
            return ID;
        }

        @Override
        public Supplier<? extends Header> create() {
            return Trace::new;
        }

        @Override
        public int serializedSize() {
            return Integer.BYTES;
        }

        @Override
        public void writeTo(DataOutput out) throws IOException {
            out.writeInt(number);
        }

        @Override
        public void readFrom(DataInput in) throws IOException {
            number = in.readInt();
        }
    }

    private static Message order(int number, byte[] note) {
        Order order = new Order();
        order.number = number;
        order.note = note;
        return new ObjectMessage(null, order);
    }

    private static Message message(String kind, int number, String cluster) {
        Trace trace = new Trace();
        trace.number = number;
        byte[] note = new byte[number % 2000];
        new Random(number).nextBytes(note);
        Message plain = new BytesMessage(null, String.format("%1000d", number).getBytes());
        return switch (kind) {
            case "plain" -> plain;
            case "header" -> plain.putHeader(Trace.ID, trace);
            case "object" -> order(number, note);
            case "both" -> order(number, note).putHeader(Trace.ID, trace);
            case "composite" -> new CompositeMessage(null, order(number, note), plain);
            case "large" -> order(number, new byte[150_000]).putHeader(Trace.ID, trace);
            case "synchronous" -> order(number, note).setFlag(Message.Flag.RSVP);
            // The note resembles a transport header.
            case "ambiguous" -> order(number, ("\0" + "9\0<\0" + (char) cluster.length() + cluster).getBytes());
            default -> throw new IllegalArgumentException(kind);
        };
    }

    public static void main(String[] args) throws Exception {
        ClassConfigurator.add(Trace.ID, Trace.class);
        JChannel channel = new JChannel(args[0]).name(args[1]).connect(args[2]);
        System.out.println("joined " + channel.getView().size());
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            try {
                for (int i = 0; i < Integer.parseInt(words[0]); i++) {
                    channel.send(message(words[1 + i % (words.length - 1)], i, args[2]));
                }
            } catch (Exception e) {
                System.out.println("failed " + e);
            }
            System.out.println("done " + line);
        }
        System.exit(0);
    }
}
