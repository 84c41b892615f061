// Lists the newest documents that a user may view: a filter from a generated client, run through JDBC and through JPA.
//
// Copy proto/ beside pom.xml, and this file and QuorateConnection.java to src/main/java. Then: mvn compile
// Arguments: QUORATE_ENDPOINTS KEY JDBC_URL USER

import com.authzed.api.v1.*;
import jakarta.persistence.*;
import java.sql.*;
import java.util.*;
import quorate.v1.Filter.*;
import quorate.v1.FilterServiceGrpc;

public class ListDocuments {
    @Entity(name = "Document")
    @Table(name = "documents")
    public static class Document {
        @Id UUID id;
        String title;
    }

    static SqlFilter filter(FilterServiceGrpc.FilterServiceBlockingStub filters, String user) throws InterruptedException {
        var subject = ObjectReference.newBuilder().setObjectType("user").setObjectId(user);
        var yesNo = FilterColumn.newBuilder().setType(FilterColumn.Type.TYPE_TEXT).setTrueValue("Y").setFalseValue("N");
        var request = FilterResourcesRequest.newBuilder()
                .setResourceObjectType("document").setPermission("view").setSubject(SubjectReference.newBuilder().setObject(subject))
                .setFormat(FilterFormat.FILTER_FORMAT_POSTGRESQL).setPlaceholder("?")
                .setIdType(FilterColumn.newBuilder().setType(FilterColumn.Type.TYPE_UUID))
                .addColumns("parent").putColumnNames("parent", "folder_id")
                .addColumns("archived").putColumnTypes("archived", yesNo.build())
                .build();
        return QuorateConnection.call(filters, stub -> stub.filterResources(request)).getSql();
    }

    static List<String> withJdbc(Connection database, SqlFilter sql) throws SQLException {
        var titles = new ArrayList<String>();
        try (var query = database.prepareStatement("SELECT title FROM (SELECT * FROM documents WHERE " + sql.getCondition()
                + ") AS documents ORDER BY created_at DESC LIMIT 20")) {
            for (int at = 0; at < sql.getParametersCount(); at++) query.setString(at + 1, sql.getParameters(at));
            for (var rows = query.executeQuery(); rows.next(); ) titles.add(rows.getString("title"));
        }
        return titles;
    }

    @SuppressWarnings("unchecked")
    static List<Document> withJpa(EntityManager entities, SqlFilter sql) {
        var query = entities.createNativeQuery("SELECT * FROM (SELECT * FROM documents WHERE " + sql.getCondition()
                + ") AS documents ORDER BY created_at DESC", Document.class);
        for (int at = 0; at < sql.getParametersCount(); at++) query.setParameter(at + 1, sql.getParameters(at));
        return query.setMaxResults(20).getResultList();
    }

    public static void main(String[] arguments) throws Exception {
        var channel = QuorateConnection.connect(arguments[0], arguments[1], "", null);
        var sql = filter(FilterServiceGrpc.newBlockingStub(channel), arguments[3]);
        channel.shutdown();
        try (var database = DriverManager.getConnection(arguments[2])) {
            System.out.println("JDBC: " + String.join(",", withJdbc(database, sql)));
        }
        var unit = new PersistenceConfiguration("lists").managedClass(Document.class);
        try (var factory = unit.property(PersistenceConfiguration.JDBC_URL, arguments[2]).createEntityManagerFactory();
                var entities = factory.createEntityManager()) {
            System.out.println("JPA: " + String.join(",", withJpa(entities, sql).stream().map(it -> it.title).toList()));
        }
    }
}
