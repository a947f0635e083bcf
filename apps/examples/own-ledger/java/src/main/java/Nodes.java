import java.io.*;
import java.util.*;
import java.util.concurrent.*;
import org.openapitools.client.*;
import org.openapitools.client.api.TransactionsApi;

/**
 * Calls a firm's nodes, and fails over between them. docs/manual/own-ledger.md#fail-over-to-a-second-node explains it.
 *
 * <p>Each node has a thread, and the threads take turns at one queue of requests. So a silent node blocks only its own
 * thread.
 */
class Nodes {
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

  Nodes(List<String> urls) throws IOException {
    this.urls = Set.copyOf(urls);
    String token = System.getenv("SYNOD_TOKEN"), ca = System.getenv("SSL_CERT_FILE");
    for (var url : this.urls) {
      // A node answers within five seconds, if only with an empty page or an error.
      var client = new ApiClient().setBasePath(url).setConnectTimeout(10_000).setReadTimeout(10_000);
      if (token != null && !token.isEmpty()) client.setBearerToken(token);
      if (ca != null && !ca.isEmpty()) client.setSslCaCert(new FileInputStream(ca));
      Thread.ofPlatform().daemon().start(new FutureTask<>(() -> sendCalls(url, new TransactionsApi(client))));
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
      return status / 100 == 4 && status != 408 && status != 429;
    }
  }
}
