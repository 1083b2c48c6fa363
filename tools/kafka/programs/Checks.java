import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Callable;

/** What the programs of this folder share. */
final class Checks {
    private static final Duration TIMEOUT = Duration.ofSeconds(120);

    static String address;

    /** Returns the settings of a client: the broker's address, and `more`. */
    static Map<String, Object> settings(Map<String, Object> more) {
        var all = new HashMap<>(more);
        all.put("bootstrap.servers", address);
        return all;
    }

    /** Ends the program when any thread fails. The threads of the clients would keep it running. */
    static void haltAtFailure() {
        Thread.setDefaultUncaughtExceptionHandler((_, failure) -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
    }

    static void same(Object expected, Object seen, String what) {
        if (!expected.equals(seen)) {
            throw new AssertionError(what + ": expected " + expected + ", but saw " + seen);
        }
    }

    /** Waits until `look` gives what is expected. */
    static void await(Object expected, Callable<Object> look, String what) throws Exception {
        var until = Instant.now().plus(TIMEOUT);
        var seen = look.call();
        while (!expected.equals(seen) && Instant.now().isBefore(until)) {
            Thread.sleep(200);
            seen = look.call();
        }
        same(expected, seen, what);
    }

    /** Returns the first cause of the failure that `step` must end with. */
    static Throwable refusal(Callable<Object> step, String what) {
        try {
            step.call();
        } catch (Exception failure) {
            Throwable cause = failure;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            return cause;
        }
        throw new AssertionError(what + " was not refused");
    }
}
