import java.io.DataInput;
import java.io.DataOutput;
import java.io.IOException;
import org.jgroups.Address;
import org.jgroups.Event;
import org.jgroups.JChannel;
import org.jgroups.Message;
import org.jgroups.ObjectMessage;
import org.jgroups.UpHandler;
import org.jgroups.blocks.ReplicatedHashMap;
import org.jgroups.util.SizeStreamable;

/**
 * The Java application of docs/guide/migration.md. Usage: {@code java Shop STACK NAME}.
 *
 * <p>Stores orders in a replicated map and announces each to all members, until Enter is pressed.
 */
public class Shop {
    public static class Order implements SizeStreamable {
        String shop;
        long number;

        @Override
        public int serializedSize() {
            return Short.BYTES + shop.length() + Long.BYTES;
        }

        @Override
        public void writeTo(DataOutput out) throws IOException {
            out.writeUTF(shop);
            out.writeLong(number);
        }

        @Override
        public void readFrom(DataInput in) throws IOException {
            shop = in.readUTF();
            number = in.readLong();
        }
    }

    /** Receives the orders, and passes everything else on to the map. */
    record OrderHandler(UpHandler map) implements UpHandler {
        @Override
        public Object up(Message message) {
            if (message.getObject() instanceof Order order) {
                System.out.println("received " + order.shop + " " + order.number);
                return null;
            }
            return map.up(message);
        }

        @Override
        public Object up(Event event) {
            return map.up(event);
        }

        @Override
        public UpHandler setLocalAddress(Address address) {
            map.setLocalAddress(address);
            return this;
        }
    }

    public static void main(String[] args) throws Exception {
        try (JChannel channel = new JChannel(args[0]).name(args[1])) {
            ReplicatedHashMap<String, Long> orders = new ReplicatedHashMap<>(channel);
            channel.setUpHandler(new OrderHandler(channel.getUpHandler()));
            orders.setBlockingUpdates(true);
            channel.connect("shop");
            orders.start(10_000);
            System.out.println("ready");
            for (long number = 0; System.in.available() == 0; number++) {
                Order order = new Order();
                order.shop = args[1];
                order.number = number;
                try {
                    orders.put(order.shop + " " + number, number);
                    channel.send(new ObjectMessage(null, order).setFlag(Message.Flag.RSVP));
                    System.out.println("confirmed " + order.shop + " " + number);
                } catch (RuntimeException e) {
                    System.out.println("unconfirmed " + order.shop + " " + number + ": " + e);
                }
            }
            orders.keySet().forEach(key -> System.out.println("stored " + key));
        }
        System.out.println("left");
    }
}
