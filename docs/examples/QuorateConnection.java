// Copy this file into your package: a connection to Quorate that survives a crashed or frozen node.
// Needs com.authzed.api:authzed.

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.*;
import io.grpc.stub.AbstractBlockingStub;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

public final class QuorateConnection {
    private static final Set<Status.Code> TRANSIENT =
            Set.of(Status.Code.UNAVAILABLE, Status.Code.DEADLINE_EXCEEDED, Status.Code.ABORTED, Status.Code.CANCELLED);

    static {
        NameResolverRegistry.getDefaultRegistry().register(new NodeList());
    }

    /**
     * A channel for any stub. {@code endpoints} is "NAME:PORT" with a DNS name of all nodes, or "IP:PORT,IP:PORT,...".
     * {@code store} may be empty. {@code ca} has your CA's certificate; with null there is no TLS.
     */
    public static ManagedChannel connect(String endpoints, String key, String store, File ca) throws IOException {
        var security = ca == null ? InsecureChannelCredentials.create() : TlsChannelCredentials.newBuilder().trustManager(ca).build();
        var channel = Grpc.newChannelBuilder((endpoints.contains(",") ? "nodes:///" : "dns:///") + endpoints, security)
                .defaultLoadBalancingPolicy("round_robin")
                // Keepalive pings detect a frozen node, which keeps its connections open but never answers.
                .keepAliveTime(10, SECONDS).keepAliveTimeout(5, SECONDS).keepAliveWithoutCalls(true)
                .intercept(header("authorization", "Bearer " + key));
        return limitBackoff((store.isEmpty() ? channel : channel.intercept(header("quorate-store", store))).build());
    }

    /** After an outage, gRPC would wait up to two minutes before it connects again, and has no setting for that. */
    private static ManagedChannel limitBackoff(ManagedChannel channel) {
        if (!channel.isShutdown()) {
            channel.resetConnectBackoff();
            CompletableFuture.delayedExecutor(1, SECONDS, Runnable::run).execute(() -> limitBackoff(channel));
        }
        return channel;
    }

    /**
     * Makes one call, and retries at the next node. Each attempt has 2 seconds, and must read a stream to its end.
     * All attempts have the same idempotency key. Writes that are unsafe to retry refuse the key: call those on the stub itself.
     */
    public static <S extends AbstractBlockingStub<S>, T> T call(S stub, Function<S, T> attempt) throws InterruptedException {
        return retry(stub, attempt, UUID.randomUUID().toString(), Duration.ofSeconds(2), Duration.ofSeconds(20));
    }

    /** Like {@link #call}, for a write that removes access: returns only when every node and edge enforces the write. */
    public static <S extends AbstractBlockingStub<S>, T> T revoke(S stub, Function<S, T> attempt) throws InterruptedException {
        S awaiting = stub.withInterceptors(header("quorate-await", "required"));
        return retry(awaiting, attempt, UUID.randomUUID().toString(), Duration.ofSeconds(20), Duration.ofSeconds(60));
    }

    /** {@link #call} with your own idempotency key and times. */
    public static <S extends AbstractBlockingStub<S>, T> T retry(
            S stub, Function<S, T> attempt, String idempotencyKey, Duration timeout, Duration retryFor) throws InterruptedException {
        S keyed = stub.withInterceptors(header("quorate-idempotency-key", idempotencyKey));
        Deadline end = Deadline.after(retryFor.toMillis(), MILLISECONDS);
        for (long pause = 50; ; pause = Math.min(2 * pause, 1_000)) {
            try {
                return attempt.apply(keyed.withDeadlineAfter(timeout.toMillis(), MILLISECONDS));
            } catch (StatusRuntimeException error) {
                if (!TRANSIENT.contains(error.getStatus().getCode()) || end.isExpired() || Context.current().isCancelled()) {
                    throw error;
                }
            }
            Thread.sleep(pause);
        }
    }

    private static ClientInterceptor header(String name, String value) {
        Metadata metadata = new Metadata();
        metadata.put(Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER), value);
        return MetadataUtils.newAttachHeadersInterceptor(metadata);
    }

    /** Resolves the target {@code nodes:///IP:PORT,IP:PORT}. */
    private static class NodeList extends NameResolverProvider {
        @Override protected boolean isAvailable() { return true; }
        @Override protected int priority() { return 0; }
        @Override public String getDefaultScheme() { return "nodes"; }

        @Override
        public NameResolver newNameResolver(URI target, NameResolver.Args args) {
            if (!"nodes".equals(target.getScheme())) return null;
            var nodes = Arrays.stream(target.getPath().substring(1).split(","))
                    .map(endpoint -> URI.create("//" + endpoint))
                    .map(node -> new EquivalentAddressGroup(new InetSocketAddress(node.getHost(), node.getPort())))
                    .toList();
            return new NameResolver() {
                @Override public String getServiceAuthority() { return "quorate"; }
                @Override public void shutdown() {}

                @Override
                public void start(Listener2 listener) {
                    listener.onResult(ResolutionResult.newBuilder().setAddresses(nodes).build());
                }
            };
        }
    }
}
