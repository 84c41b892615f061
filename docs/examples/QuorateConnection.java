// Copy this file into your package: a connection to Quorate that survives a crashed, frozen or partitioned node.
// Needs Java 25, com.authzed.api:authzed, io.grpc:grpc-stub and com.google.protobuf:protobuf-java.
// Import io.grpc:grpc-bom, so that all parts of gRPC have one version.
// Health checks also need io.grpc:grpc-services at run time. Without it, gRPC silently makes none.

import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.authzed.api.v1.WatchRequest;
import com.authzed.api.v1.WatchResponse;
import com.authzed.api.v1.WatchServiceGrpc.WatchServiceBlockingStub;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Struct;
import com.google.protobuf.UnknownFieldSet;
import com.google.protobuf.Value;
import io.grpc.*;
import io.grpc.stub.AbstractBlockingStub;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.function.Function;

public final class QuorateConnection {
    private static final Set<Status.Code> TRANSIENT =
            Set.of(Status.Code.UNAVAILABLE, Status.Code.DEADLINE_EXCEEDED, Status.Code.ABORTED, Status.Code.CANCELLED);
    private static final String IDEMPOTENCY_KEY = "quorate-idempotency-key";
    /** The idempotency key that this class has made for a call. */
    private static final CallOptions.Key<String> DEFAULT_KEY = CallOptions.Key.create(IDEMPOTENCY_KEY);

    static {
        NameResolverRegistry.getDefaultRegistry().register(new NodeList());
    }

    /**
     * A channel for any stub. {@code endpoints} is "NAME:PORT" with a DNS name of all nodes, or "HOST:PORT,HOST:PORT,...".
     * {@code store} may be empty. {@code ca} has your CA's certificate; with null there is no TLS.
     * A list gets health checks. A single endpoint gets none, since it may be a proxy, where one node would answer for all.
     */
    public static ManagedChannel connect(String endpoints, String key, String store, File ca) throws IOException {
        if (endpoints.contains(",")) return connectWithHealthChecks(endpoints, key, store, ca);
        return limitBackoff(builder(endpoints, key, store, ca).build());
    }

    /**
     * {@link #connect} for a DNS name that leads directly to the nodes: calls avoid a node that is not ready.
     * While no node is ready, calls go to any node, which may still answer stale reads. Waits up to a second for a ready node.
     */
    public static ManagedChannel connectWithHealthChecks(String endpoints, String key, String store, File ca) throws IOException {
        var readyNodes = builder(endpoints, key, store, ca)
                .defaultServiceConfig(Map.of("healthCheckConfig", Map.of("serviceName", "")))
                .idleTimeout(30, DAYS) // gRPC takes this for "never".
                .build();
        var hasSettled = new CompletableFuture<Void>();
        awaitFirstResult(readyNodes, hasSettled);
        hasSettled.completeOnTimeout(null, 1, SECONDS).join();
        return limitBackoff(new PreferReadyNodes(readyNodes, builder(endpoints, key, store, ca).build()));
    }

    private static void awaitFirstResult(ManagedChannel channel, CompletableFuture<Void> hasSettled) {
        ConnectivityState state = channel.getState(true);
        if (state == ConnectivityState.IDLE || state == ConnectivityState.CONNECTING) {
            channel.notifyWhenStateChanged(state, () -> awaitFirstResult(channel, hasSettled));
        } else {
            hasSettled.complete(null);
        }
    }

    private static ManagedChannelBuilder<?> builder(String endpoints, String key, String store, File ca) throws IOException {
        var security = ca == null ? InsecureChannelCredentials.create() : TlsChannelCredentials.newBuilder().trustManager(ca).build();
        var channel = Grpc.newChannelBuilder((endpoints.contains(",") ? "nodes:///" : "dns:///") + endpoints, security)
                .defaultLoadBalancingPolicy("round_robin")
                // Keepalive pings detect a frozen node, which keeps its connections open but never answers.
                .keepAliveTime(10, SECONDS).keepAliveTimeout(5, SECONDS).keepAliveWithoutCalls(true)
                // One transaction of a watch can exceed the default of 4 MiB.
                .maxInboundMessageSize(Integer.MAX_VALUE)
                .intercept(new PreferCallersKey(), header("authorization", "Bearer " + key));
        return store.isEmpty() ? channel : channel.intercept(header("quorate-store", store));
    }

    /**
     * After an outage, gRPC would wait up to two minutes before it connects again, and has no setting for that.
     * Each reset also makes gRPC resolve the names again, once the JVM's cache has dropped them.
     */
    private static ManagedChannel limitBackoff(ManagedChannel channel) {
        if (!channel.isShutdown()) {
            channel.resetConnectBackoff();
            CompletableFuture.delayedExecutor(1, SECONDS, Runnable::run).execute(() -> limitBackoff(channel));
        }
        return channel;
    }

    /**
     * Makes one call, and retries for 20 seconds, or until the stub's deadline. Each attempt has 2 seconds.
     * All attempts have the same idempotency key: the one that the stub attaches as metadata, or else a new one.
     * Writes that are unsafe to retry refuse the key: call those on the stub itself.
     */
    public static <S extends AbstractBlockingStub<S>, T> T call(S stub, Function<S, T> attempt) throws InterruptedException {
        return repeat(withDefaultKey(stub), attempt, Duration.ofSeconds(2), Duration.ofSeconds(20));
    }

    /** Like {@link #call}, for a write that removes access: returns only when every node and edge enforces the write. */
    public static <S extends AbstractBlockingStub<S>, T> T revoke(S stub, Function<S, T> attempt) throws InterruptedException {
        S awaiting = stub.withInterceptors(header("quorate-await", "required"));
        return repeat(withDefaultKey(awaiting), attempt, Duration.ofSeconds(20), Duration.ofSeconds(60));
    }

    /** A stub for one write with your own idempotency key, to pass to {@link #call} or {@link #revoke}. */
    public static <S extends AbstractBlockingStub<S>> S withIdempotencyKey(S stub, String idempotencyKey) {
        return stub.withInterceptors(header(IDEMPOTENCY_KEY, idempotencyKey));
    }

    /** {@link #call} with your own idempotency key and times. */
    public static <S extends AbstractBlockingStub<S>, T> T retry(
            S stub, Function<S, T> attempt, String idempotencyKey, Duration timeout, Duration retryFor) throws InterruptedException {
        return repeat(withIdempotencyKey(stub, idempotencyKey), attempt, timeout, retryFor);
    }

    private static <S extends AbstractBlockingStub<S>> S withDefaultKey(S stub) {
        String key = UUID.randomUUID().toString();
        return withIdempotencyKey(stub, key).withOption(DEFAULT_KEY, key);
    }

    private static <S extends AbstractBlockingStub<S>, T> T repeat(
            S stub, Function<S, T> attempt, Duration timeout, Duration retryFor) throws InterruptedException {
        Deadline end = Deadline.after(retryFor.toMillis(), MILLISECONDS);
        for (long pause = 50; ; pause = Math.min(2 * pause, 1_000)) {
            try {
                return attempt.apply(stub.withDeadline(withinDeadline(stub, timeout.toMillis())));
            } catch (StatusRuntimeException error) {
                if (!TRANSIENT.contains(error.getStatus().getCode()) || end.isExpired()) throw error;
                pauseOrThrow(stub, pause, error);
            }
        }
    }

    /** The time in {@code milliseconds}, or the stub's deadline if that is earlier. */
    private static Deadline withinDeadline(AbstractBlockingStub<?> stub, long milliseconds) {
        Deadline own = Deadline.after(milliseconds, MILLISECONDS), callers = stub.getCallOptions().getDeadline();
        return callers == null ? own : own.minimum(callers);
    }

    /** Pauses before a retry, or throws the error if the caller no longer waits. */
    private static void pauseOrThrow(AbstractBlockingStub<?> stub, long milliseconds, StatusRuntimeException error)
            throws InterruptedException {
        if (Context.current().isCancelled()) throw error;
        Deadline callers = stub.getCallOptions().getDeadline();
        if (callers != null && callers.timeRemaining(MILLISECONDS) <= milliseconds) throw error;
        Thread.sleep(milliseconds);
    }

    /**
     * All results of a call such as LookupResources, or an exception: never a part of the list.
     * A list that breaks starts again, for up to a minute. Each attempt has 20 seconds.
     */
    public static <S extends AbstractBlockingStub<S>, T> List<T> callList(S stub, Function<S, Iterator<T>> attempt)
            throws InterruptedException {
        return repeat(stub, limited -> wholeList(attempt.apply(limited)), Duration.ofSeconds(20), Duration.ofSeconds(60));
    }

    /** Reads a list to its end. Use it in an attempt of {@link #retry} if you need other times than those of {@link #callList}. */
    public static <T> List<T> wholeList(Iterator<T> stream) {
        var results = new ArrayList<T>();
        try {
            stream.forEachRemaining(results::add);
        } catch (StatusRuntimeException error) {
            throw resetAsUnavailable(error);
        }
        return results;
    }

    /** Makes the error of a stream that a proxy has reset transient. A node's own errors have details. */
    private static StatusRuntimeException resetAsUnavailable(StatusRuntimeException error) {
        Status.Code code = error.getStatus().getCode();
        boolean hasDetails = error.getTrailers() != null && error.getTrailers().keys().contains("grpc-status-details-bin");
        if (hasDetails || code != Status.Code.INTERNAL && code != Status.Code.UNKNOWN) return error;
        return Status.UNAVAILABLE.withDescription(error.getMessage()).withCause(error).asRuntimeException();
    }

    /**
     * Passes each transaction and each checkpoint to {@code handle}, once and in order, and resumes after failures.
     * Without a start token in the request, it begins with a snapshot: all relationships, in messages without a token.
     * Throws when the thread is interrupted, {@code handle} throws, a snapshot breaks, a node refuses the watch, no node has
     * accepted it for a minute, or streams still time out without a message after a change has waited for 35 seconds.
     * After {@code shutdownNow} of the channel it throws at once, unless the stub has interceptors.
     */
    public static void callWatch(WatchServiceBlockingStub stub, WatchRequest request, Consumer<WatchResponse> handle)
            throws InterruptedException {
        // WATCH_KIND_INCLUDE_CHECKPOINTS in the field optional_update_kinds, which version 1.2.0 of SpiceDB's client lacks.
        var checkpoints = UnknownFieldSet.newBuilder().addField(4, UnknownFieldSet.Field.newBuilder().addVarint(3).build()).build();
        var next = request.toBuilder().mergeUnknownFields(checkpoints);
        boolean canResume = true;
        // With it, a node refuses to resume if the cluster was rolled back meanwhile.
        String historyHash = "";
        // Null until a probe finds that the next message is waiting.
        Deadline messageDue = null;
        for (Deadline end = Deadline.after(1, MINUTES); ; ) {
            var accepted = new AtomicReference<Metadata>();
            var capturing = stub.withInterceptors(header("x-quorate-watch-history-hash", historyHash),
                    MetadataUtils.newCaptureMetadataInterceptor(accepted, new AtomicReference<>()));
            boolean hasToken = !next.getOptionalStartCursor().getToken().isEmpty();
            var watcher = hasToken ? capturing : capturing.withInterceptors(header("quorate-watch-snapshot", "true"));
            StatusRuntimeException failure;
            boolean isSilent = true;
            // A node that has news sends a message within a second.
            Deadline firstMessage = Deadline.after(4, SECONDS);
            // Closing the context ends the stream. The calls that `handle` makes stay outside of that context.
            try (var attempt = Context.current().withCancellation()) {
                Iterator<WatchResponse> stream;
                Context outer = attempt.attach();
                try {
                    stream = watcher.watch(next.build());
                } finally {
                    attempt.detach(outer);
                }
                // A node that is cut off ends its streams with UNAVAILABLE.
                while (true) {
                    WatchResponse response;
                    try {
                        if (!stream.hasNext()) throw Status.UNAVAILABLE.withDescription("the watch has ended").asRuntimeException();
                        response = stream.next();
                    } catch (StatusRuntimeException error) {
                        failure = resetAsUnavailable(error);
                        break;
                    }
                    isSilent = false;
                    messageDue = null;
                    handle.accept(response);
                    canResume = response.hasChangesThrough();
                    if (canResume) {
                        next.setOptionalStartCursor(response.getChangesThrough());
                        historyHash = historyHashOf(response);
                    }
                }
            }
            if (accepted.get() != null) end = Deadline.after(1, MINUTES);
            boolean hasTimedOut = accepted.get() != null && isSilent && firstMessage.isExpired();
            Status.Code code = failure.getStatus().getCode();
            boolean isTransient = TRANSIENT.contains(code) || code == Status.Code.RESOURCE_EXHAUSTED;
            boolean isClosed = stub.getChannel() instanceof ManagedChannel channel && channel.isShutdown();
            if (!isTransient || !canResume || isClosed || end.isExpired()) throw failure;
            pauseOrThrow(stub, 500, failure);
            if (!hasTimedOut) continue;
            if (messageDue == null) {
                // The cause may be a node that is cut off, which is silent until it ends its watches.
                if (isBehind(stub, next.build())) messageDue = Deadline.after(35, SECONDS);
            } else if (messageDue.isExpired()) {
                String problem = "the watch's streams keep timing out without the next change, "
                        + "which may be too large for the link or a proxy's timeout";
                throw Status.UNAVAILABLE.withDescription(problem).withCause(failure).asRuntimeException();
            }
        }
    }

    /** Reads the field full_revision_metadata by its number, since version 1.2.0 of SpiceDB's client lacks it. */
    private static String historyHashOf(WatchResponse response) {
        try {
            var entries = UnknownFieldSet.parseFrom(response.toByteString()).getField(6).getLengthDelimitedList();
            if (entries.size() < 3) return "";
            return Struct.parseFrom(entries.get(2)).getFieldsOrDefault("history_hash", Value.getDefaultInstance()).getStringValue();
        } catch (InvalidProtocolBufferException error) {
            throw Status.INTERNAL.withDescription("the watch's message is malformed").withCause(error).asRuntimeException();
        }
    }

    /**
     * Whether a node has a message for this watch: in a quiet cluster, streams time out too, at a proxy or a frozen node.
     * Watches an object that does not exist, and so gets a small checkpoint in place of a large change. False without an answer.
     */
    private static boolean isBehind(WatchServiceBlockingStub stub, WatchRequest request) {
        if (request.getOptionalStartCursor().getToken().isEmpty()) return true; // A snapshot always has a message.
        var probe = request.toBuilder().clearOptionalObjectTypes().clearOptionalRelationshipFilters();
        // The key may be limited to the types of the request.
        var nothing = probe.addOptionalRelationshipFiltersBuilder().setOptionalResourceId("quorate-watch-probe");
        if (request.getOptionalObjectTypesCount() > 0) {
            nothing.setResourceType(request.getOptionalObjectTypes(0));
        } else if (request.getOptionalRelationshipFiltersCount() > 0) {
            nothing.setResourceType(request.getOptionalRelationshipFilters(0).getResourceType());
        }
        var attempt = Context.current().withCancellation();
        Context outer = attempt.attach();
        try {
            return stub.withDeadline(withinDeadline(stub, 5_000)).watch(probe.build()).hasNext();
        } catch (StatusRuntimeException _) {
            return false;
        } finally {
            attempt.detachAndCancel(outer, null);
        }
    }

    private static ClientInterceptor header(String name, String value) {
        Metadata metadata = new Metadata();
        metadata.put(Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER), value);
        return MetadataUtils.newAttachHeadersInterceptor(metadata);
    }

    /** Removes the default idempotency key if the stub has attached another one. Only the channel sees all metadata of a call. */
    private static class PreferCallersKey implements ClientInterceptor {
        private static final Metadata.Key<String> HEADER = Metadata.Key.of(IDEMPOTENCY_KEY, Metadata.ASCII_STRING_MARSHALLER);

        @Override
        public <I, O> ClientCall<I, O> interceptCall(MethodDescriptor<I, O> method, CallOptions options, Channel channel) {
            return new ForwardingClientCall.SimpleForwardingClientCall<>(channel.newCall(method, options)) {
                @Override
                public void start(Listener<O> listener, Metadata headers) {
                    String defaultKey = options.getOption(DEFAULT_KEY);
                    if (defaultKey != null && headers.remove(HEADER, defaultKey) && !headers.containsKey(HEADER)) {
                        headers.put(HEADER, defaultKey);
                    }
                    super.start(listener, headers);
                }
            };
        }
    }

    /** Sends calls to the nodes that pass their health checks, or else to any node. The second channel is idle until then. */
    private static class PreferReadyNodes extends ManagedChannel {
        private final ManagedChannel readyNodes, anyNode;

        PreferReadyNodes(ManagedChannel readyNodes, ManagedChannel anyNode) {
            this.readyNodes = readyNodes;
            this.anyNode = anyNode;
        }

        @Override
        public <I, O> ClientCall<I, O> newCall(MethodDescriptor<I, O> method, CallOptions options) {
            return (readyNodes.getState(true) == ConnectivityState.READY ? readyNodes : anyNode).newCall(method, options);
        }

        @Override public String authority() { return readyNodes.authority(); }
        @Override public ConnectivityState getState(boolean connect) { return readyNodes.getState(connect); }
        @Override public void notifyWhenStateChanged(ConnectivityState from, Runnable then) { readyNodes.notifyWhenStateChanged(from, then); }
        @Override public void resetConnectBackoff() { readyNodes.resetConnectBackoff(); anyNode.resetConnectBackoff(); }
        @Override public void enterIdle() { readyNodes.enterIdle(); anyNode.enterIdle(); }
        @Override public ManagedChannel shutdown() { readyNodes.shutdown(); anyNode.shutdown(); return this; }
        @Override public ManagedChannel shutdownNow() { readyNodes.shutdownNow(); anyNode.shutdownNow(); return this; }
        @Override public boolean isShutdown() { return readyNodes.isShutdown(); }
        @Override public boolean isTerminated() { return readyNodes.isTerminated() && anyNode.isTerminated(); }

        @Override
        public boolean awaitTermination(long timeout, TimeUnit unit) throws InterruptedException {
            Deadline end = Deadline.after(timeout, unit);
            return readyNodes.awaitTermination(timeout, unit) && anyNode.awaitTermination(end.timeRemaining(NANOSECONDS), NANOSECONDS);
        }
    }

    /** Resolves the target {@code nodes:///HOST:PORT,HOST:PORT}. */
    private static class NodeList extends NameResolverProvider {
        @Override protected boolean isAvailable() { return true; }
        @Override protected int priority() { return 0; }
        @Override public String getDefaultScheme() { return "nodes"; }

        @Override
        public NameResolver newNameResolver(URI target, NameResolver.Args args) {
            if (!"nodes".equals(target.getScheme())) return null;
            var endpoints = Arrays.stream(target.getPath().substring(1).split(",")).map(it -> URI.create("//" + it)).toList();
            return new NodeResolver(endpoints, args.getOffloadExecutor());
        }
    }

    /** Looks all names up at each refresh. A name that cannot be resolved keeps its last addresses. */
    private static class NodeResolver extends NameResolver {
        private final List<URI> endpoints;
        private final Executor background;
        private final Map<URI, EquivalentAddressGroup> nodes = new LinkedHashMap<>();
        private final AtomicBoolean isResolving = new AtomicBoolean();
        private Listener2 listener;

        NodeResolver(List<URI> endpoints, Executor background) {
            for (URI endpoint : endpoints) {
                if (endpoint.getPort() < 0) throw new IllegalArgumentException(endpoint.getAuthority() + " is not HOST:PORT");
            }
            this.endpoints = endpoints;
            this.background = background;
        }

        @Override public String getServiceAuthority() { return "quorate"; }
        @Override public void shutdown() {}

        @Override
        public void start(Listener2 listener) {
            this.listener = listener;
            refresh();
        }

        @Override
        public void refresh() {
            if (isResolving.compareAndSet(false, true)) {
                CompletableFuture.runAsync(this::resolve, background).whenComplete((_, _) -> isResolving.set(false));
            }
        }

        private void resolve() {
            var before = Map.copyOf(nodes);
            UnknownHostException unknown = null;
            for (URI endpoint : endpoints) {
                try {
                    var addresses = Arrays.stream(InetAddress.getAllByName(endpoint.getHost()))
                            .<SocketAddress>map(address -> new InetSocketAddress(address, endpoint.getPort()));
                    nodes.put(endpoint, new EquivalentAddressGroup(addresses.toList()));
                } catch (UnknownHostException error) {
                    unknown = error;
                }
            }
            if (nodes.isEmpty()) {
                listener.onError(Status.UNAVAILABLE.withDescription("no endpoint can be resolved").withCause(unknown));
            } else if (!nodes.equals(before)) {
                listener.onResult(ResolutionResult.newBuilder().setAddresses(List.copyOf(nodes.values())).build());
            }
        }
    }
}
