// Shares a folder with a user, lists the user's documents with a lookup and with a filter in Spring Data JPA, revokes the access,
// and lists again.
//
// Copy proto/ beside pom.xml, and this file and QuorateConnection.java to src/main/java. Then: mvn compile
// Arguments: QUORATE_ENDPOINTS KEY JDBC_URL FOLDER USER
// The schema has `permission view = parent->viewer` on `document`, and the table `documents` has `id`, `folder_id` and `title`.

import com.authzed.api.v1.*;
import io.grpc.Channel;
import jakarta.persistence.*;
import jakarta.persistence.criteria.Expression;
import java.util.ArrayList;
import java.util.List;
import org.hibernate.query.criteria.HibernateCriteriaBuilder;
import org.springframework.data.domain.Page;
import org.springframework.data.domain.PageRequest;
import org.springframework.data.domain.Pageable;
import org.springframework.data.domain.Sort;
import org.springframework.data.jpa.domain.Specification;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.data.jpa.repository.JpaSpecificationExecutor;
import org.springframework.data.jpa.repository.support.JpaRepositoryFactory;
// Not quorate.v1.*, whose class Object would collide with Java's.
import quorate.v1.Filter.*;
import quorate.v1.FilterServiceGrpc;

public class ShareDocuments {
    @Entity(name = "Document")
    @Table(name = "documents")
    public static class Document {
        @Id String id;
        String title;
    }

    public interface Documents extends JpaRepository<Document, String>, JpaSpecificationExecutor<Document> {}

    /** The ids of all documents that the user may view. */
    static List<String> viewableIds(Channel channel, SubjectReference user, Consistency at) throws InterruptedException {
        var request = LookupResourcesRequest.newBuilder()
                .setConsistency(at).setResourceObjectType("document").setPermission("view").setSubject(user).build();
        return QuorateConnection.callList(PermissionsServiceGrpc.newBlockingStub(channel), stub -> stub.lookupResources(request)).stream()
                // A result that depends on missing caveat context is no permission.
                .filter(result -> result.getPermissionship() == LookupPermissionship.LOOKUP_PERMISSIONSHIP_HAS_PERMISSION)
                .map(LookupResourcesResponse::getResourceObjectId).sorted().toList();
    }

    /** The condition that selects those documents. */
    static SqlFilter filter(Channel channel, SubjectReference user, Consistency at) throws InterruptedException {
        var request = FilterResourcesRequest.newBuilder()
                .setConsistency(at).setResourceObjectType("document").setPermission("view").setSubject(user)
                .setFormat(FilterFormat.FILTER_FORMAT_POSTGRESQL).setPlaceholder("?")
                .addColumns("parent").putColumnNames("parent", "folder_id")
                .build();
        return QuorateConnection.call(FilterServiceGrpc.newBlockingStub(channel), stub -> stub.filterResources(request)).getSql();
    }

    static <T> Page<T> findPermitted(JpaSpecificationExecutor<T> repository, SqlFilter sql, Specification<T> search, Pageable page) {
        Specification<T> permitted = (root, query, builder) -> {
            var arguments = new ArrayList<Expression<?>>(List.of(builder.literal("(" + sql.getCondition() + ")")));
            sql.getParametersList().forEach(value -> arguments.add(((HibernateCriteriaBuilder) builder).value(value)));
            return builder.isTrue(builder.function("sql", Boolean.class, arguments.toArray(Expression[]::new)));
        };
        return repository.findAll(permitted.and(search), page);
    }

    static Specification<Document> titled(String pattern) {
        return (root, query, builder) -> builder.like(root.get("title"), pattern);
    }

    static void show(String when, Channel channel, Documents documents, SubjectReference user, Consistency at) throws InterruptedException {
        var sql = filter(channel, user, at);
        var page = findPermitted(documents, sql, titled("%a%").or(titled("%e%")), PageRequest.of(0, 2, Sort.by("title")));
        long count = findPermitted(documents, sql, Specification.unrestricted(), PageRequest.of(0, 1)).getTotalElements();
        System.out.printf("%s: ids %s; first page %s; %d of %d found%n", when, String.join(",", viewableIds(channel, user, at)),
                String.join(",", page.map(it -> it.title)), page.getTotalElements(), count);
    }

    static WriteRelationshipsRequest change(RelationshipUpdate.Operation operation, String folder, SubjectReference user) {
        var request = WriteRelationshipsRequest.newBuilder();
        request.addUpdatesBuilder().setOperation(operation).getRelationshipBuilder().setRelation("viewer").setSubject(user)
                .getResourceBuilder().setObjectType("folder").setObjectId(folder);
        return request.build();
    }

    public static void main(String[] arguments) throws Exception {
        var channel = QuorateConnection.connect(arguments[0], arguments[1], "", null);
        var permissions = PermissionsServiceGrpc.newBlockingStub(channel);
        var user = SubjectReference.newBuilder().setObject(ObjectReference.newBuilder().setObjectType("user").setObjectId(arguments[4])).build();
        var unit = new PersistenceConfiguration("documents").managedClass(Document.class);
        try (var factory = unit.property(PersistenceConfiguration.JDBC_URL, arguments[2]).createEntityManagerFactory();
                var entities = factory.createEntityManager()) {
            // In Spring Boot, the repository is a bean.
            var documents = new JpaRepositoryFactory(entities).getRepository(Documents.class);

            // Only a read with the grant's zookie is sure to see the grant.
            var grant = change(RelationshipUpdate.Operation.OPERATION_TOUCH, arguments[3], user);
            ZedToken zookie = QuorateConnection.call(permissions, stub -> stub.writeRelationships(grant)).getWrittenAt();
            show("shared", channel, documents, user, Consistency.newBuilder().setAtLeastAsFresh(zookie).build());

            // After `revoke`, even the fastest read at any node sees the revocation.
            var deletion = change(RelationshipUpdate.Operation.OPERATION_DELETE, arguments[3], user);
            QuorateConnection.revoke(permissions, stub -> stub.writeRelationships(deletion));
            show("revoked", channel, documents, user, Consistency.newBuilder().setMinimizeLatency(true).build());
        } finally {
            channel.shutdownNow();
        }
    }
}
