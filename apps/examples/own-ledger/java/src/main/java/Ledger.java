import static java.nio.charset.StandardCharsets.*;

import java.security.*;
import java.security.spec.X509EncodedKeySpec;
import java.sql.*;
import java.util.*;
import java.util.regex.Pattern;
import org.openapitools.client.model.Submission;

/**
 * A ledger that synod orders. docs/manual/own-ledger.md explains it.
 * SYNOD_TOKEN can hold a token, and SSL_CERT_FILE can name a private CA.
 */
public class Ledger {
  static final Pattern PAYMENT = Pattern.compile("(([a-z]{1,32}) ([a-z0-9-]{1,64}) ([a-z]{1,32}) ([0-9]{1,9})) ([0-9a-f]{128})");
  static final HexFormat HEX = HexFormat.of();
  static Connection db;

  /** Sends the same bytes until some node says that they are ordered. Returns their height. */
  static long submit(Nodes nodes, byte[] data) throws Exception {
    var body = new Submission().encoding(Submission.EncodingEnum.HEX).addTransactionsItem(HEX.formatHex(data));
    return nodes.call(node -> Objects.requireNonNull(node.postTransactions(body).timeout(5000L).receipts("none").execute().getHeight()));
  }

  /** Runs a statement, and returns its first value. Returns null if there is none. */
  static String sql(String text, Object... values) throws SQLException {
    try (var statement = db.prepareStatement(text)) {
      for (int i = 0; i < values.length; i++) statement.setObject(i + 1, values[i]);
      var rows = statement.execute() ? statement.getResultSet() : null;
      return rows != null && rows.next() ? rows.getString(1) : null;
    }
  }

  static boolean isSigned(String key, String payment, String signature) throws GeneralSecurityException {
    var encoded = new X509EncodedKeySpec(HEX.parseHex("302a300506032b6570032100" + key)); // RFC 8410
    var verifier = Signature.getInstance("Ed25519");
    verifier.initVerify(KeyFactory.getInstance("Ed25519").generatePublic(encoded));
    verifier.update(("own-ledger " + payment).getBytes(ISO_8859_1));
    try {
      return verifier.verify(HEX.parseHex(signature));
    } catch (SignatureException malformed) {
      return false;
    }
  }

  /** Applies a payment. Anybody can have any bytes ordered, so all other bytes are ignored. */
  static void apply(byte[] data) throws Exception {
    var match = PAYMENT.matcher(new String(data, ISO_8859_1));
    if (!match.matches()) return;
    String payment = match.group(1), signer = match.group(2), id = match.group(3), payee = match.group(4);
    long amount = Long.parseLong(match.group(5));
    var key = sql("SELECT key FROM accounts WHERE name = ?", signer);
    if (key == null || sql("SELECT 1 FROM payments WHERE signer = ? AND id = ?", signer, id) != null) return;
    if (!isSigned(key, payment, match.group(6))) return;
    var credit = "UPDATE accounts SET balance = balance + ? WHERE name = ? RETURNING name";
    var outcome = "refused";
    long balance = Long.parseLong(sql("SELECT balance FROM accounts WHERE name = ?", signer));
    if (amount <= balance && sql(credit, amount, payee) != null) {
      sql(credit, -amount, signer);
      outcome = "paid";
    }
    // A refusal uses the id too. Otherwise a replay could pay later.
    sql("INSERT INTO payments VALUES (?, ?, ?)", signer, id, outcome);
    IO.println(outcome + " " + payment);
  }

  static void run(Nodes nodes, String path) throws Exception {
    var schema = Inputs.readText("schema.sql");
    var accounts = Inputs.readAccounts();
    db = DriverManager.getConnection("jdbc:sqlite:" + path);
    for (var statement : schema.split(";")) sql(statement);
    for (var each : accounts) sql("INSERT OR IGNORE INTO accounts VALUES (?, ?, ?)", each.name(), each.key(), each.balance());
    db.setAutoCommit(false);
    while (true) {
      var position = sql("SELECT position FROM reader");
      var page = nodes.call(node -> Objects.requireNonNull(node.deliver().after(position).execute()));
      if (!page.getCurrent()) System.err.println("a node is cut off or behind");
      for (var transaction : page.getTransactions()) apply(transaction.getData());
      sql("UPDATE reader SET position = ?", page.getNext());
      db.commit(); // The balances, the used ids and the position change together, or not at all.
    }
  }

  static void send(Nodes nodes) throws Exception {
    for (var line : Inputs.readTransactions()) IO.println("ordered in block " + submit(nodes, line.getBytes(UTF_8)));
  }

  public static void main(String[] args) throws Exception {
    int last = args.length - 1;
    try {
      if (args.length > 2 && args[0].equals("run") && !args[last].contains("://"))
        run(new Nodes(List.of(args).subList(1, last)), args[last]);
      else if (args.length > 1 && args[0].equals("send")) send(new Nodes(List.of(args).subList(1, args.length)));
      else throw new IllegalArgumentException("usage: Ledger run URL... DATABASE, or Ledger send URL... < PAYMENTS");
    } catch (Inputs.BadInput error) {
      System.err.println(error.getMessage());
      System.exit(2);
    }
  }
}
