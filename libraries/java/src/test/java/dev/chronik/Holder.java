package dev.chronik;

import java.util.List;
import java.util.Map;
import sun.misc.Signal;

/** Holds two clusters for the lifetime tests of compat/libraries.py. */
class Holder {
    public static void main(String[] words) throws Exception {
        if (List.of(words).contains("handle")) Signal.handle(new Signal("INT"), signal -> {});
        System.out.println(Cluster.start("--nodes=1").command("status"));
        Cluster cluster = Cluster.start("--nodes=1");
        clearEnvironment();
        while (System.in.read() != -1) {
            System.gc();
            System.out.println(cluster.command("status"));
        }
    }

    /** Java has no call for this, so test tools use reflection. */
    static void clearEnvironment() throws ReflectiveOperationException {
        var field = System.getenv().getClass().getDeclaredField("m");
        field.setAccessible(true);
        ((Map<?, ?>) field.get(System.getenv())).clear();
    }
}
