// Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Java.
// docs/develop/clients.md names the dependencies.
//
//     quorate dev --no-example &
//     mvn -q -f tests/third-party/java/pom.xml dependency:build-classpath -Dmdep.outputFile=/tmp/classpath
//     javac -cp "$(cat /tmp/classpath)" -d /tmp/classes docs/examples/*.java
//     java -cp "$(cat /tmp/classpath):/tmp/classes" FirstCheck
//
// Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.

import static com.authzed.api.v1.CheckPermissionResponse.Permissionship.PERMISSIONSHIP_HAS_PERMISSION;

import com.authzed.api.v1.*;
import com.authzed.api.v1.PermissionsServiceGrpc.PermissionsServiceBlockingStub;
import io.grpc.ManagedChannel;
import java.util.List;
import java.util.Map;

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

    static ObjectReference object(String type, String id) {
        return ObjectReference.newBuilder().setObjectType(type).setObjectId(id).build();
    }

    static WriteRelationshipsRequest change(RelationshipUpdate.Operation operation) {
        var relationship = Relationship.newBuilder().setResource(REPORT).setRelation("reader").setSubject(ADA);
        var update = RelationshipUpdate.newBuilder().setOperation(operation).setRelationship(relationship);
        return WriteRelationshipsRequest.newBuilder().addUpdates(update).build();
    }

    /** Whether ada may read the report, in a state that has at least what the zookie saw. */
    static boolean mayRead(PermissionsServiceBlockingStub permissions, ZedToken zookie) throws InterruptedException {
        var request = CheckPermissionRequest.newBuilder()
                .setConsistency(Consistency.newBuilder().setAtLeastAsFresh(zookie))
                .setResource(REPORT)
                .setPermission("read")
                .setSubject(ADA)
                .build();
        var answer = QuorateConnection.call(permissions, stub -> stub.checkPermission(request));
        return answer.getPermissionship() == PERMISSIONSHIP_HAS_PERMISSION;
    }

    /** Those of the reports that the subject may read, by one call. */
    static List<String> readable(PermissionsServiceBlockingStub permissions, List<String> ids, SubjectReference subject)
            throws InterruptedException {
        var request = CheckBulkPermissionsRequest.newBuilder();
        for (String id : ids) {
            request.addItemsBuilder().setResource(object("report", id)).setPermission("read").setSubject(subject);
        }
        return QuorateConnection.call(permissions, stub -> stub.checkBulkPermissions(request.build())).getPairsList().stream()
                .filter(pair -> pair.getItem().getPermissionship() == PERMISSIONSHIP_HAS_PERMISSION)
                .map(pair -> pair.getRequest().getResource().getObjectId())
                .toList();
    }

    public static void main(String[] arguments) throws Exception {
        Map<String, String> settings = System.getenv();
        String endpoints = settings.getOrDefault("QUORATE_ENDPOINTS",
                settings.getOrDefault("QUORATE_ENDPOINT", "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053"));
        String key = settings.getOrDefault("QUORATE_KEY", "quorate-dev");
        ManagedChannel channel = QuorateConnection.connect(endpoints, key, "", null);
        var permissions = PermissionsServiceGrpc.newBlockingStub(channel);
        try {
            var schema = WriteSchemaRequest.newBuilder().setSchema(SCHEMA).build();
            QuorateConnection.call(SchemaServiceGrpc.newBlockingStub(channel), stub -> stub.writeSchema(schema));
            var grant = change(RelationshipUpdate.Operation.OPERATION_TOUCH);
            ZedToken zookie = QuorateConnection.call(permissions, stub -> stub.writeRelationships(grant)).getWrittenAt();
            boolean granted = mayRead(permissions, zookie);
            String listed = String.join(",", readable(permissions, List.of("q0", "q1", "q2"), ADA));
            var deletion = change(RelationshipUpdate.Operation.OPERATION_DELETE);
            zookie = QuorateConnection.revoke(permissions, stub -> stub.writeRelationships(deletion)).getWrittenAt();
            boolean revoked = mayRead(permissions, zookie);
            System.out.println("granted: " + granted + ", readable: " + listed + ", revoked: " + revoked);
        } finally {
            channel.shutdownNow();
        }
    }
}
