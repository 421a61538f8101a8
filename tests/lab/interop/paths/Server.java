// Answers with the path that Tomcat has seen: Server.java PORT FOLDER
import jakarta.servlet.http.*;
import org.apache.catalina.startup.Tomcat;

public class Server extends HttpServlet {
    @Override
    protected void doGet(HttpServletRequest request, HttpServletResponse response) throws java.io.IOException {
        response.getOutputStream().write(request.getServletPath().getBytes("UTF-8"));
    }

    public static void main(String[] arguments) throws Exception {
        var tomcat = new Tomcat();
        tomcat.setBaseDir(arguments[1]);
        tomcat.setPort(Integer.parseInt(arguments[0]));
        var connector = tomcat.getConnector();
        connector.setProperty("address", "127.0.0.1");
        // Tomcat refuses these by default, but many applications need them.
        connector.setEncodedSolidusHandling("decode");
        connector.setAllowBackslash(true);
        connector.setProperty("relaxedPathChars", "\\");
        Tomcat.addServlet(tomcat.addContext("", null), "path", new Server()).addMapping("/");
        tomcat.start();
        tomcat.getServer().await();
    }
}
