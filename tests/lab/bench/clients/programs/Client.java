// Clients of java.net.http, which keep their connections; usage and output as in tests/lab/bench/clients/programs/python.py.

import java.io.FileInputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Locale;
import java.util.Scanner;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

public class Client {
    public static void main(String[] words) throws IOException, GeneralSecurityException {
        Duration limit = Duration.ofMillis((long) (1000 * Double.parseDouble(words[0])));
        HttpClient http = HttpClient.newBuilder().sslContext(trusting(System.getenv("SSL_CERT_FILE"))).build();
        Scanner lines = new Scanner(new FileInputStream(words[1]));
        while (lines.hasNext()) {
            String name = lines.next();
            long start = (long) (1000 * Double.parseDouble(lines.next()));
            new Thread(() -> play(http, name, start, limit)).start();
        }
    }

    static SSLContext trusting(String file) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null);
        store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(new FileInputStream(file)));
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }

    static void play(HttpClient http, String name, long start, Duration limit) {
        HttpRequest request = HttpRequest.newBuilder(URI.create("https://" + name + "/")).timeout(limit).build();
        try {
            Thread.sleep(Math.max(0, start - System.currentTimeMillis()));
            for (int left = Integer.MAX_VALUE; left > 0; ) {
                String region = "";
                try {
                    HttpResponse<String> reply = http.send(request, HttpResponse.BodyHandlers.ofString());
                    region = reply.statusCode() == 200 ? reply.body().strip() : "";
                } catch (IOException error) {
                    // reported as "-"
                }
                long now = System.currentTimeMillis();
                String shown = region.isEmpty() ? "-" : region;
                System.out.println(String.format(Locale.ROOT, "%s %s %.3f", name, shown, now / 1000.0));
                left = region.equals("us-east") ? left - 1 : 5;
                Thread.sleep(3000 - (now - start) % 3000);
            }
        } catch (InterruptedException error) {
            // the end
        }
    }
}
