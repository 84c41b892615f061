// SpiceDB's and OpenFGA's clients for Java, without a connection file. tests/sdk/plain_clients.py has the arguments.

import com.authzed.api.v1.CheckPermissionRequest;
import com.authzed.api.v1.PermissionsServiceGrpc;
import com.authzed.grpcutil.BearerToken;
import dev.openfga.sdk.api.client.ApiClient;
import dev.openfga.sdk.api.client.OpenFgaClient;
import dev.openfga.sdk.api.client.model.ClientCheckRequest;
import dev.openfga.sdk.api.client.model.ClientTupleKey;
import dev.openfga.sdk.api.client.model.ClientWriteRequest;
import dev.openfga.sdk.api.configuration.*;
import io.grpc.Grpc;
import io.grpc.TlsChannelCredentials;
import java.io.File;
import java.io.FileInputStream;
import java.net.http.HttpClient;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.*;
import java.util.concurrent.*;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

public record PlainClients(File ca, String key, String store) {
    /** A client with connections of its own. */
    OpenFgaClient openfga(String address) throws Exception {
        var trusted = KeyStore.getInstance(KeyStore.getDefaultType());
        trusted.load(null);
        try (var pem = new FileInputStream(ca)) {
            trusted.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(pem));
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(trusted);
        var tls = SSLContext.getInstance("TLS");
        tls.init(null, trust.getTrustManagers(), null);
        var settings = new ClientConfiguration().apiUrl("https://" + address).storeId(store).credentials(new Credentials(new ApiToken(key)));
        // HTTP/1.1 is the SDK's default.
        return new OpenFgaClient(settings, new ApiClient(HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).sslContext(tls)));
    }

    static void grant(OpenFgaClient fga) throws Exception {
        var body = new ClientWriteRequest().writes(List.of(new ClientTupleKey().user("user:tom").relation("viewer")._object("document:plan")));
        var key = Map.of("quorate-idempotency-key", UUID.randomUUID().toString());
        fga.write(body, new ClientWriteOptions().additionalHeaders(key)).get();
    }

    Callable<?> checker(String api, String address) throws Exception {
        if (api.equals("openfga")) {
            var fga = openfga(address);
            return () -> fga.check(new ClientCheckRequest().user("user:ann").relation("viewer")._object("document:plan")).get();
        }
        var channel = Grpc.newChannelBuilder(address, TlsChannelCredentials.newBuilder().trustManager(ca).build()).build();
        var stub = PermissionsServiceGrpc.newBlockingStub(channel).withCallCredentials(new BearerToken(key));
        var request = CheckPermissionRequest.newBuilder().setPermission("viewer");
        request.getResourceBuilder().setObjectType("document").setObjectId("plan");
        request.getSubjectBuilder().getObjectBuilder().setObjectType("user").setObjectId("ann");
        // The first call of a JVM is slow.
        stub.checkPermission(request.build());
        return () -> stub.withDeadlineAfter(5, TimeUnit.SECONDS).checkPermission(request.build());
    }

    static boolean succeeds(Callable<?> check) {
        try {
            check.call();
            return true;
        } catch (Exception error) {
            return false;
        }
    }

    public static void main(String[] arguments) throws Exception {
        var clients = new PlainClients(new File(arguments[0]), arguments[1], arguments[2]);
        if (arguments[3].equals("grant")) {
            grant(clients.openfga(arguments[4]));
            System.exit(0);
        }
        var threads = Executors.newScheduledThreadPool(arguments.length);
        for (int at = 4; at < arguments.length; at++) {
            String[] target = arguments[at].split("@");
            var check = clients.checker(target[0], target[1]);
            // The clients connect in order, so round robin gives each node its share.
            check.call();
            String name = "client " + (at - 4) + " ";
            threads.scheduleWithFixedDelay(() -> System.out.println(name + succeeds(check)), 0, 500, TimeUnit.MILLISECONDS);
        }
    }
}
