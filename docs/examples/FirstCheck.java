// Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Java, com.authzed.api:authzed.
//
//     quorate dev --no-example &
//     mvn -q -f tests/peers/java/pom.xml dependency:build-classpath -Dmdep.outputFile=/tmp/classpath
//     java -cp "$(cat /tmp/classpath)" docs/examples/FirstCheck.java
//
// Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.

import static com.authzed.api.v1.CheckPermissionResponse.Permissionship.PERMISSIONSHIP_HAS_PERMISSION;

import com.authzed.api.v1.CheckBulkPermissionsRequest;
import com.authzed.api.v1.CheckPermissionRequest;
import com.authzed.api.v1.CheckPermissionResponse;
import com.authzed.api.v1.Consistency;
import com.authzed.api.v1.ObjectReference;
import com.authzed.api.v1.PermissionsServiceGrpc;
import com.authzed.api.v1.Relationship;
import com.authzed.api.v1.RelationshipUpdate;
import com.authzed.api.v1.SchemaServiceGrpc;
import com.authzed.api.v1.SubjectReference;
import com.authzed.api.v1.WriteRelationshipsRequest;
import com.authzed.api.v1.WriteSchemaRequest;
import com.authzed.api.v1.ZedToken;
import com.authzed.grpcutil.BearerToken;
import io.grpc.EquivalentAddressGroup;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.stub.MetadataUtils;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

public class FirstCheck {
    static final String SCHEMA = """
            definition person {}

            definition report {
                relation reader: person
                permission read = reader
            }
            """;
    static final ObjectReference REPORT = object("report", "q1");
    static final SubjectReference ADA = SubjectReference.newBuilder().setObject(object("person", "ada")).build();

    /** gRPC spreads the calls over the nodes, and repeats a call at the next node if one fails. */
    static final Map<String, ?> FAILOVER = Map.of(
            "loadBalancingConfig", List.of(Map.of("round_robin", Map.of())),
            "methodConfig", List.of(Map.of("name", List.of(Map.of()), "retryPolicy", Map.of(
                    "maxAttempts", 5.0, "initialBackoff", "0.2s", "maxBackoff", "2s", "backoffMultiplier", 2.0,
                    "retryableStatusCodes", List.of("UNAVAILABLE", "DEADLINE_EXCEEDED")))));

    /** Resolves the target `nodes:///HOST:PORT,HOST:PORT`. One DNS name for all nodes needs no such class. */
    static class NodeList extends NameResolverProvider {
        @Override protected boolean isAvailable() { return true; }
        @Override protected int priority() { return 0; }
        @Override public String getDefaultScheme() { return "nodes"; }

        @Override
        public NameResolver newNameResolver(URI target, NameResolver.Args args) {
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

    static ObjectReference object(String type, String id) {
        return ObjectReference.newBuilder().setObjectType(type).setObjectId(id).build();
    }

    /** Makes the change, and returns its zookie. */
    static ZedToken change(
            PermissionsServiceGrpc.PermissionsServiceBlockingStub permissions, RelationshipUpdate.Operation operation) {
        Relationship relationship =
                Relationship.newBuilder().setResource(REPORT).setRelation("reader").setSubject(ADA).build();
        RelationshipUpdate update =
                RelationshipUpdate.newBuilder().setOperation(operation).setRelationship(relationship).build();
        // With an idempotency key, the write takes effect once, however often gRPC sends it.
        Metadata once = new Metadata();
        once.put(Metadata.Key.of("quorate-idempotency-key", Metadata.ASCII_STRING_MARSHALLER), UUID.randomUUID().toString());
        return permissions.withInterceptors(MetadataUtils.newAttachHeadersInterceptor(once))
                .writeRelationships(WriteRelationshipsRequest.newBuilder().addUpdates(update).build())
                .getWrittenAt();
    }

    /** Whether ada may read the report, in a state that has at least what the zookie saw. */
    static boolean mayRead(PermissionsServiceGrpc.PermissionsServiceBlockingStub permissions, ZedToken zookie) {
        CheckPermissionResponse answer = permissions.checkPermission(CheckPermissionRequest.newBuilder()
                .setConsistency(Consistency.newBuilder().setAtLeastAsFresh(zookie))
                .setResource(REPORT)
                .setPermission("read")
                .setSubject(ADA)
                .build());
        return answer.getPermissionship() == PERMISSIONSHIP_HAS_PERMISSION;
    }

    /** Those of the reports that the subject may read, by one call. */
    static List<String> readable(
            PermissionsServiceGrpc.PermissionsServiceBlockingStub permissions, List<String> ids, SubjectReference subject) {
        var request = CheckBulkPermissionsRequest.newBuilder();
        for (String id : ids) {
            request.addItemsBuilder().setResource(object("report", id)).setPermission("read").setSubject(subject);
        }
        return permissions.checkBulkPermissions(request.build()).getPairsList().stream()
                .filter(pair -> pair.getItem().getPermissionship() == PERMISSIONSHIP_HAS_PERMISSION)
                .map(pair -> pair.getRequest().getResource().getObjectId())
                .toList();
    }

    public static void main(String[] arguments) {
        Map<String, String> settings = System.getenv();
        String endpoints = settings.getOrDefault("QUORATE_ENDPOINTS",
                settings.getOrDefault("QUORATE_ENDPOINT", "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053"));
        BearerToken key = new BearerToken(settings.getOrDefault("QUORATE_KEY", "quorate-dev"));
        NameResolverRegistry.getDefaultRegistry().register(new NodeList());
        ManagedChannel channel = ManagedChannelBuilder.forTarget("nodes:///" + endpoints)
                // Keepalive pings detect a frozen node, which keeps its connections open but never answers.
                .keepAliveTime(10, TimeUnit.SECONDS).keepAliveTimeout(5, TimeUnit.SECONDS).keepAliveWithoutCalls(true)
                .defaultServiceConfig(FAILOVER).enableRetry().usePlaintext().build();
        try {
            SchemaServiceGrpc.newBlockingStub(channel)
                    .withCallCredentials(key)
                    .withDeadlineAfter(30, TimeUnit.SECONDS)
                    .writeSchema(WriteSchemaRequest.newBuilder().setSchema(SCHEMA).build());
            var permissions = PermissionsServiceGrpc.newBlockingStub(channel)
                    .withCallCredentials(key)
                    .withDeadlineAfter(30, TimeUnit.SECONDS); // for all calls below together
            boolean granted = mayRead(permissions, change(permissions, RelationshipUpdate.Operation.OPERATION_TOUCH));
            String listed = String.join(",", readable(permissions, List.of("q0", "q1", "q2"), ADA));
            boolean revoked = mayRead(permissions, change(permissions, RelationshipUpdate.Operation.OPERATION_DELETE));
            System.out.println("granted: " + granted + ", readable: " + listed + ", revoked: " + revoked);
        } finally {
            channel.shutdownNow();
        }
    }
}
