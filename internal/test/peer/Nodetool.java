import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.security.Permission;
import org.apache.cassandra.tools.NodeTool;

// Nodetool runs nodetool once for each line of standard input, which has the arguments, separated by NUL characters.
// For each run it prints the exit code, the standard output and the standard error, each followed by a NUL.
public class Nodetool {
    static final ByteArrayOutputStream out = new ByteArrayOutputStream(), err = new ByteArrayOutputStream();
    static String result;

    public static void main(String[] args) throws Exception {
        PrintStream results = System.out;
        System.setSecurityManager(new SecurityManager() {
            public void checkPermission(Permission p) {}
            public void checkPermission(Permission p, Object context) {}

            // Only the first exit counts: nodetool catches the exception, prints it and exits again.
            public void checkExit(int status) {
                if (result == null) {
                    result = status + "\0" + out + "\0" + err + "\0";
                }
                throw new SecurityException();
            }
        });
        System.setOut(new PrintStream(out, true));
        System.setErr(new PrintStream(err, true));

        BufferedReader in = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = in.readLine()) != null; ) {
            result = null;
            out.reset();
            err.reset();
            try {
                NodeTool.main(line.split("\0"));
            } catch (Throwable e) {
                if (result == null) { // the JVM would print the exception and exit with 1
                    result = "1\0" + out + "\0" + err + e + "\n\0";
                }
            }
            results.print(result);
            results.flush();
        }

        System.setSecurityManager(null);
        Runtime.getRuntime().halt(0);
    }
}
