import java.io.*;
import java.net.Proxy;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.*;
import java.util.stream.Collectors;
import org.openapitools.client.*;
import org.openapitools.client.api.TransactionsApi;

/**
 * Calls a firm's nodes, and fails over between them. docs/manual/own-ledger.md#fail-over-to-a-second-node explains it.
 *
 * <p>Each node has a thread, and the threads take turns at one queue of requests. So a silent node blocks only its own
 * thread. A token reaches only its node: a request uses no proxy, follows no redirect, and needs TLS beyond loopback.
 */
class Nodes {
  static final Pattern NODE_URL = Pattern.compile("(?i)(https?)://([a-z0-9._-]+|\\[[0-9a-f:.]+\\])(?::([0-9]{1,5}))?(/[\\w./~%-]*)?");
  static final Pattern LOOPBACK = Pattern.compile("(?i)localhost|\\[::1\\]|127(\\.(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])){3}");
  static final Pattern CERTIFICATE = Pattern.compile("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----");

  interface Request<T> {
    T send(TransactionsApi node) throws ApiException;
  }

  record Call<T>(Request<T> request, CompletableFuture<T> answer, Set<String> refusedBy) {
    void send(TransactionsApi node) throws ApiException {
      if (!answer.isDone()) answer.complete(request.send(node));
    }
  }

  final Set<String> urls;
  final BlockingQueue<Call<?>> queue = new LinkedBlockingQueue<>();

  Nodes(List<String> urls) {
    this.urls = Set.copyOf(urls);
    var token = Inputs.trim(System.getenv().getOrDefault("SYNOD_TOKEN", ""));
    if (token.matches("(?i)synod_.*")) token = token.toLowerCase(Locale.ROOT);
    for (var url : this.urls) {
      var node = new TransactionsApi(clientFor(url, token));
      Thread.ofPlatform().daemon().start(new FutureTask<>(() -> sendCalls(url, node)));
    }
  }

  /** Refuses a URL at which the network could read the token. */
  static ApiClient clientFor(String url, String token) {
    var match = NODE_URL.matcher(url);
    // The message does not quote the URL, which may have a password.
    if (!match.matches() || Integer.parseInt(Objects.toString(match.group(3), "0")) > 65535)
      throw new Inputs.BadInput("give each URL as https://HOST:PORT, without a user or a password");
    if (!token.matches("[!-~]*")) throw new Inputs.BadInput("a token is one word in ASCII; give it without its URL");

    var hasTls = match.group(1).equalsIgnoreCase("https");
    var mayCarryToken = hasTls || LOOPBACK.matcher(match.group(2)).matches() || "1".equals(System.getenv("SYNOD_ALLOW_HTTP"));
    if (!token.isEmpty() && !mayCarryToken)
      throw new Inputs.BadInput(url + ": the network could read the token; use https://, or set SYNOD_ALLOW_HTTP=1");

    // A node answers within five seconds, if only with an empty page or an error.
    var client = new ApiClient().setBasePath(url.replaceAll("/+$", "")).setConnectTimeout(10_000).setReadTimeout(10_000);
    client.setHttpClient(client.getHttpClient().newBuilder().proxy(Proxy.NO_PROXY).followRedirects(false).build());
    if (!token.isEmpty()) client.setBearerToken(token);

    var ca = System.getenv().getOrDefault("SSL_CERT_FILE", "");
    if (hasTls && !ca.isEmpty()) trustOnly(client, ca);
    return client;
  }

  static void trustOnly(ApiClient client, String path) {
    var certificates = CERTIFICATE.matcher(Inputs.readText(path)).results().map(MatchResult::group);
    try {
      client.setSslCaCert(new ByteArrayInputStream(certificates.collect(Collectors.joining("\n")).getBytes()));
    } catch (RuntimeException unreadable) {
      throw new Inputs.BadInput(path + ": give certificates in PEM format");
    }
  }

  /** Returns the first 200. After each second without one, a further node gets the same request. */
  <T> T call(Request<T> request) throws InterruptedException, ExecutionException {
    var call = new Call<>(request, new CompletableFuture<T>(), ConcurrentHashMap.newKeySet());
    for (int copies = 0; ; copies++) {
      if (copies < urls.size()) queue.add(call);
      try {
        return call.answer.get(1, TimeUnit.SECONDS);
      } catch (TimeoutException late) {
        continue;
      }
    }
  }

  /** Sends calls to one node, and puts those that fail back. Exits with code 2 if all nodes refuse a call. */
  Void sendCalls(String url, TransactionsApi node) throws InterruptedException {
    while (true) {
      var call = queue.take();
      try {
        call.send(node);
        continue;
      } catch (ApiException error) {
        var text = Objects.toString(error.getResponseBody(), String.valueOf(error.getCause())).strip();
        System.err.println(url + " " + error.getCode() + " " + text);
        if (isFinal(error.getCode(), text)) call.refusedBy.add(url);
      } catch (RuntimeException unreadable) {
        System.err.println(url + " 0 " + unreadable);
      }

      if (call.refusedBy.equals(urls)) System.exit(2);
      queue.add(call);
      Thread.sleep(500);
    }
  }

  /** True if a retry at the same node cannot help. Only the errors of a submission have the field `retryable`. */
  static boolean isFinal(int status, String body) {
    try {
      return !org.openapitools.client.model.Error.fromJson(body).getError().getRetryable();
    } catch (IOException | RuntimeException noSuchField) {
      return status >= 300 && status < 500 && status != 408 && status != 429;
    }
  }
}
