package example;

import io.github.folkmoot.Config;
import io.github.folkmoot.spring.FolkmootLockRegistry;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** A web service whose instances share a lock. README.md explains how to run it. */
@SpringBootApplication
public class Application {
  public static void main(String[] arguments) {
    SpringApplication.run(Application.class, arguments);
  }

  // At SIGTERM, Spring first lets the requests finish. It then destroys this bean, which closes its session.
  @Bean
  FolkmootLockRegistry lockRegistry() {
    return new FolkmootLockRegistry(Config.fromEnvironment());
  }
}
