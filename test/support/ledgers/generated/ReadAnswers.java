import java.lang.reflect.*;
import java.util.*;
import org.openapitools.client.*;
import org.openapitools.client.api.*;

/** Reads each line "OPERATION STATUS JSON" into the type that the generated client has for it, and prints the failures. */
public class ReadAnswers {
  /** An operation returns either its answer, or a request whose method `execute` returns the answer. */
  static Type answerTypeOf(Method operation) {
    var methods = Arrays.stream(operation.getReturnType().getMethods());
    return methods.filter(method -> method.getName().equals("execute")).findAny().orElse(operation).getGenericReturnType();
  }

  public static void main(String[] args) {
    new ApiClient();
    var types = new HashMap<String, Type>();
    for (var api : List.of(TransactionsApi.class, BlocksApi.class, ReplicaApi.class, OperationsApi.class))
      for (var method : api.getMethods()) types.put(method.getName(), answerTypeOf(method));
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      var words = lines.nextLine().split(" ", 3);
      try {
        JSON.deserialize(words[2], words[1].startsWith("2") ? types.get(words[0]) : org.openapitools.client.model.Error.class);
      } catch (RuntimeException error) {
        System.out.println(words[0] + " " + words[1] + ": " + error);
      }
    }
  }
}
