import static java.nio.charset.StandardCharsets.*;

import java.io.*;
import java.util.*;
import java.util.regex.Pattern;
import java.util.stream.*;

/**
 * Reads the ledger's files and its standard input, as editors and shells save them. inputs.py and inputs.go agree.
 *
 * <p>Two copies of a ledger that read one file differently would diverge. So a line is either understood, or stops the
 * program with its number. No message quotes a line, because the line may hold a token.
 */
class Inputs {
  /** A byte order mark counts, because `cat` leaves one at the start of each file. */
  static final String BLANK = "[ \\t\\r\\n\\u00a0\\ufeff]";
  static final Pattern ACCOUNT = Pattern.compile("([a-z]{1,32}) ([0-9a-fA-F]{64}) ([0-9]{1,15})");
  static final Pattern SIGNED = Pattern.compile("(?s)(.+ )([0-9a-fA-F]{128})");

  /** A file, a URL or a variable is wrong, so a restart cannot help. */
  static class BadInput extends RuntimeException {
    BadInput(String message) {
      super(message);
    }
  }

  record Line(int number, String text) {}

  record Account(String name, String key, long balance) {}

  static String trim(String text) {
    return text.replaceAll("^" + BLANK + "+|" + BLANK + "+\\z", "");
  }

  /** Returns each line that is not empty, trimmed, as soon as it has arrived. A byte order mark may name UTF-16. */
  static Stream<Line> readLines(InputStream stream, String name) throws IOException {
    var bytes = new PushbackInputStream(stream, 2);
    var start = bytes.readNBytes(2);
    bytes.unread(start);
    var encoding = Set.of("fffe", "feff").contains(HexFormat.of().formatHex(start)) ? UTF_16 : UTF_8;

    var numbers = IntStream.iterate(1, number -> number + 1).iterator();
    return new BufferedReader(new InputStreamReader(bytes, encoding)).lines().map(text -> {
      var line = new Line(numbers.nextInt(), trim(text));
      if (text.contains("\0") || text.contains("\ufffd"))
        throw new BadInput(name + ", line " + line.number + ": not text; save it as UTF-8");
      return line;
    }).filter(line -> !line.text.isEmpty());
  }

  static List<Line> readFile(String path) {
    try (var file = new FileInputStream(path)) {
      return readLines(file, path).toList();
    } catch (IOException error) {
      throw new BadInput(error.getMessage());
    }
  }

  static String readText(String path) {
    return readFile(path).stream().map(Line::text).collect(Collectors.joining("\n"));
  }

  static List<Account> readAccounts() {
    var accounts = new ArrayList<Account>();
    for (var line : readFile("accounts.txt")) {
      if (line.text.startsWith("#")) continue;
      var match = ACCOUNT.matcher(line.text.replaceAll(BLANK + "+", " "));
      if (!match.matches())
        throw new BadInput("accounts.txt, line " + line.number + ": write a name in small letters, a key in hex, and a balance in digits");
      accounts.add(new Account(match.group(1), match.group(2).toLowerCase(Locale.ROOT), Long.parseLong(match.group(3))));
    }
    if (accounts.isEmpty() || accounts.stream().map(Account::name).distinct().count() < accounts.size())
      throw new BadInput("accounts.txt: write each account once");
    return accounts;
  }

  /** Returns the lines of standard input. A signed line gets the only spelling that the ledger applies. */
  static Iterable<String> readTransactions() throws IOException {
    return readLines(System.in, "standard input").map(line -> {
      var signed = SIGNED.matcher(line.text.replaceAll(BLANK + "+", " "));
      return signed.matches() ? signed.group(1) + signed.group(2).toLowerCase(Locale.ROOT) : line.text;
    })::iterator;
  }
}
