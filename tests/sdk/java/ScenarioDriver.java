// Makes the calls of the scenarios through docs/examples/QuorateConnection.java. tests/sdk/drivers.py has the protocol.
// The property jdk.net.hosts.file must name a file that the driver may write.

import static io.grpc.Status.Code.*;

import com.authzed.api.v1.*;
import com.google.gson.*;
import io.grpc.ManagedChannel;
import io.grpc.StatusRuntimeException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.*;

public class ScenarioDriver {
    record Client(ManagedChannel channel, JsonObject defaults) {}

    /** The items of a list or a watch. The last one is END, or an exception. */
    record Items(BlockingQueue<Object> queue, Runnable close) {}

    static final Object END = new Object();
    static final Map<String, Client> CLIENTS = new HashMap<>();
    static final Map<String, Items> ITERATORS = new HashMap<>();
    static final Map<String, List<String>> ADDRESSES = new HashMap<>();

    static List<String> texts(JsonElement given) {
        return given.isJsonArray() ? given.getAsJsonArray().asList().stream().map(JsonElement::getAsString).toList() : List.of(given.getAsString());
    }

    static String text(JsonObject object, String name) {
        return object.has(name) ? object.get(name).getAsString() : "";
    }

    static ObjectReference object(String text) {
        String[] parts = text.split(":", 2);
        return ObjectReference.newBuilder().setObjectType(parts[0]).setObjectId(parts[1]).build();
    }

    static void resolve(String name, List<String> addresses) throws Exception {
        ADDRESSES.put(name, addresses);
        var lines = ADDRESSES.entrySet().stream().flatMap(it -> it.getValue().stream().map(address -> address + " " + it.getKey()));
        Path hosts = Path.of(System.getProperty("jdk.net.hosts.file"));
        Files.move(Files.write(Path.of(hosts + ".new"), lines.toList()), hosts, java.nio.file.StandardCopyOption.ATOMIC_MOVE);
    }

    static Map<String, String> update(RelationshipUpdate update) {
        ObjectReference resource = update.getRelationship().getResource(), subject = update.getRelationship().getSubject().getObject();
        return Map.of(
                "operation", update.getOperation().name().replace("OPERATION_", "").toLowerCase(Locale.ROOT),
                "relationship", "%s:%s#%s@%s:%s".formatted(resource.getObjectType(), resource.getObjectId(),
                        update.getRelationship().getRelation(), subject.getObjectType(), subject.getObjectId()));
    }

    static Items watch(ManagedChannel channel, JsonObject options) {
        var request = WatchRequest.newBuilder();
        if (options.has("after")) request.getOptionalStartCursorBuilder().setToken(text(options, "after"));
        if (options.has("types")) request.addAllOptionalObjectTypes(texts(options.get("types")));
        if (options.has("filters")) texts(options.get("filters")).forEach(it -> request.addOptionalRelationshipFiltersBuilder().setResourceType(it));
        var queue = new LinkedBlockingQueue<Object>();
        var watcher = new Thread(() -> {
            try {
                QuorateConnection.callWatch(WatchServiceGrpc.newBlockingStub(channel), request.build(),
                        response -> queue.add(Map.of("updates", response.getUpdatesList().stream().map(ScenarioDriver::update).toList())));
            } catch (RuntimeException error) {
                queue.add(error);
            } catch (InterruptedException closed) {
                queue.add(END);
            }
        });
        watcher.setDaemon(true);
        watcher.start();
        return new Items(queue, watcher::interrupt);
    }

    static List<Object> next(Items items, int count) throws InterruptedException {
        var taken = new ArrayList<Object>();
        for (Object item; taken.size() < count && (item = items.queue.take()) != END; taken.add(item)) {
            if (item instanceof RuntimeException error) throw error;
        }
        return taken;
    }

    /** Makes a call whose arguments are a resource, a permission or a relation, and a subject. */
    static Object ask(ManagedChannel channel, JsonObject command, JsonObject options) throws InterruptedException {
        String call = text(command, "call"), timeout = call.equals("revoke") ? "wait_timeout" : "timeout";
        var stub = PermissionsServiceGrpc.newBlockingStub(channel);
        if (options.has(timeout)) stub = stub.withDeadlineAfter((long) (options.get(timeout).getAsDouble() * 1000), TimeUnit.MILLISECONDS);
        if (options.has("idempotency_key")) stub = QuorateConnection.withIdempotencyKey(stub, text(options, "idempotency_key"));
        var consistency = Consistency.newBuilder().setFullyConsistent(true);
        if (text(options, "consistency").equals("fast")) consistency.setMinimizeLatency(true);
        List<String> args = texts(command.get("args"));
        var subject = SubjectReference.newBuilder().setObject(object(args.get(2)));
        if (call.equals("check")) {
            var request = CheckPermissionRequest.newBuilder()
                    .setConsistency(consistency).setResource(object(args.get(0))).setPermission(args.get(1)).setSubject(subject).build();
            var answer = QuorateConnection.call(stub, it -> it.checkPermission(request));
            return answer.getPermissionship() == CheckPermissionResponse.Permissionship.PERMISSIONSHIP_HAS_PERMISSION;
        }
        if (call.equals("lookup_resources")) {
            var request = LookupResourcesRequest.newBuilder()
                    .setConsistency(consistency).setResourceObjectType(args.get(0)).setPermission(args.get(1)).setSubject(subject).build();
            var ids = new LinkedBlockingQueue<Object>();
            QuorateConnection.callList(stub, it -> it.lookupResources(request)).forEach(found -> ids.add(found.getResourceObjectId()));
            ids.add(END);
            ITERATORS.put(text(command, "as"), new Items(ids, ids::clear));
            return null;
        }
        var write = WriteRelationshipsRequest.newBuilder();
        write.addUpdatesBuilder()
                .setOperation(call.equals("grant") ? RelationshipUpdate.Operation.OPERATION_TOUCH : RelationshipUpdate.Operation.OPERATION_DELETE)
                .getRelationshipBuilder().setResource(object(args.get(0))).setRelation(args.get(1)).setSubject(subject);
        var written = call.equals("grant")
                ? QuorateConnection.call(stub, it -> it.writeRelationships(write.build()))
                : QuorateConnection.revoke(stub, it -> it.writeRelationships(write.build()));
        return Map.of("zookie", written.getWrittenAt().getToken());
    }

    static Object perform(JsonObject command) throws Exception {
        String name = text(command, "client");
        Client client = CLIENTS.get(name);
        JsonArray args = command.getAsJsonArray("args");
        JsonObject options = client == null ? new JsonObject() : client.defaults.deepCopy();
        if (command.has("options")) command.getAsJsonObject("options").asMap().forEach(options::add);
        switch (text(command, "call")) {
            case "resolve" -> resolve(args.get(0).getAsString(), texts(args.get(1)));
            case "connect" -> {
                String endpoints = String.join(",", texts(options.get("endpoints"))).replace("http://", "");
                String key = text(options, "key"), store = text(options, "store");
                CLIENTS.put(name, new Client(options.has("health_checks")
                        ? QuorateConnection.connectWithHealthChecks(endpoints, key, store, null)
                        : QuorateConnection.connect(endpoints, key, store, null), options));
            }
            case "close" -> {
                if (client == null) ITERATORS.get(name).close.run();
                else if (!client.channel.shutdownNow().awaitTermination(1, TimeUnit.MINUTES)) throw new TimeoutException("shutdownNow");
            }
            case "next" -> { return next(ITERATORS.get(name), args.get(0).getAsInt()); }
            case "watch" -> ITERATORS.put(text(command, "as"), watch(client.channel, options));
            case "check", "lookup_resources", "grant", "revoke" -> { return ask(client.channel, command, options); }
            default -> throw new IllegalArgumentException("the driver has no call " + text(command, "call"));
        }
        return null;
    }

    public static void main(String[] arguments) throws Exception {
        resolve("localhost", List.of("127.0.0.1"));
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            Map<String, Object> answer;
            try {
                answer = Collections.singletonMap("result", perform(JsonParser.parseString(lines.nextLine()).getAsJsonObject()));
            } catch (StatusRuntimeException error) {
                var code = error.getStatus().getCode();
                String type = Set.of(UNAVAILABLE, DEADLINE_EXCEEDED, ABORTED, CANCELLED).contains(code) ? "Unavailable" : "Refused";
                answer = Map.of("error", Map.of("type", type, "code", code.name(), "message", error.getMessage()));
            }
            System.out.println(new GsonBuilder().serializeNulls().create().toJson(answer));
        }
    }
}
