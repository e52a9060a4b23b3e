import static java.nio.file.StandardOpenOption.*;

import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.*;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.*;

/** Moves the bytes of Throughput.java over loopback and into three files, without a broker. Its input is the same: FOLDER. */
public final class Floor {
    private static final int RECORD_BYTES = 1024;
    private static final Map<String, Integer> BATCH_RECORDS = Map.of("default", 16, "large", 256, "single", 1);
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();

    private record Link(SocketChannel near, SocketChannel far) implements AutoCloseable {
        static Link open() throws IOException {
            try (var server = ServerSocketChannel.open().bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0))) {
                var near = SocketChannel.open(server.getLocalAddress()).setOption(StandardSocketOptions.TCP_NODELAY, true);
                return new Link(near, server.accept().setOption(StandardSocketOptions.TCP_NODELAY, true));
            }
        }

        public void close() throws IOException {
            near.close();
            far.close();
        }
    }

    /** The sender waits for an ack after each batch of one record, and otherwise only after the last batch. */
    private record Batches(int count, int bytes) {
        boolean isAcked(int number) {
            return bytes == RECORD_BYTES || number == count - 1;
        }
    }

    public static void main(String[] words) throws Exception {
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            String command = input.next();
            Path folder = Files.createDirectories(Path.of(words[0], input.next()));
            int count = input.nextInt();
            long began = System.nanoTime();
            if (command.equals("read")) {
                read(folder.resolve("leader"));
            } else {
                int records = BATCH_RECORDS.get(command);
                write(folder, new Batches((count + records - 1) / records, records * RECORD_BYTES));
            }
            System.out.println((System.nanoTime() - began) / 1e9);
        }
    }

    private static void write(Path folder, Batches batches) throws Exception {
        try (Link leader = Link.open(); Link first = Link.open(); Link second = Link.open()) {
            var replicas = List.of(
                THREADS.submit(() -> store(batches, leader.far, folder.resolve("leader"), first.near, second.near)),
                THREADS.submit(() -> store(batches, first.far, folder.resolve("first"))),
                THREADS.submit(() -> store(batches, second.far, folder.resolve("second"))));
            var batch = ByteBuffer.allocateDirect(batches.bytes);
            var ack = ByteBuffer.allocateDirect(1);
            for (int number = 0; number < batches.count; number++) {
                send(leader.near, batch);
                if (batches.isAcked(number)) receive(leader.near, ack);
            }
            for (var replica : replicas) replica.get();
        }
    }

    private static Void store(Batches batches, SocketChannel source, Path path, SocketChannel... followers) throws IOException {
        var batch = ByteBuffer.allocateDirect(batches.bytes);
        var ack = ByteBuffer.allocateDirect(1);
        try (source; var file = FileChannel.open(path, CREATE_NEW, WRITE)) {
            for (int number = 0; number < batches.count; number++) {
                receive(source, batch);
                for (var follower : followers) send(follower, batch);
                send(file, batch);
                if (!batches.isAcked(number)) continue;
                for (var follower : followers) receive(follower, ack);
                send(source, ack);
            }
        }
        return null;
    }

    private static void read(Path path) throws Exception {
        try (var link = Link.open(); var file = FileChannel.open(path)) {
            var sender = THREADS.submit(() -> {
                try (var sink = link.far) {
                    for (long sent = 0; sent < file.size(); ) sent += file.transferTo(sent, file.size() - sent, sink);
                }
                return null;
            });
            var buffer = ByteBuffer.allocateDirect(1 << 20);
            while (link.near.read(buffer) >= 0) buffer.clear();
            sender.get();
        }
    }

    private static void send(WritableByteChannel sink, ByteBuffer bytes) throws IOException {
        for (bytes.clear(); bytes.hasRemaining(); ) sink.write(bytes);
    }

    private static void receive(SocketChannel source, ByteBuffer bytes) throws IOException {
        for (bytes.clear(); bytes.hasRemaining(); ) {
            if (source.read(bytes) < 0) throw new EOFException();
        }
    }
}
