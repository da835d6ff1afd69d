package example;

import io.github.folkmoot.FolkmootException;
import io.github.folkmoot.Grant;
import io.github.folkmoot.spring.FolkmootLock;
import java.util.ConcurrentModificationException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Numbers invoices without duplicates, across all instances of the service. */
@RestController
class Invoices {
  private static final Logger LOG = LoggerFactory.getLogger(Invoices.class);

  private final LockRegistry locks;

  record Invoice(long number) {
  }

  // With Spring Boot 4, you can write LockRegistry<Lock>.
  Invoices(LockRegistry locks) {
    this.locks = locks;
  }

  /** Issues the next invoice. A pause of {@code millis} stands for the real work. */
  @PostMapping("/invoices")
  Invoice issue(@RequestParam(name = "millis", defaultValue = "0") long millis) throws InterruptedException {
    FolkmootLock lock = (FolkmootLock) locks.obtain("invoices");
    lock.lockInterruptibly();
    try {
      return issueUnder(lock.grant(), millis);
    } finally {
      lock.unlock();
    }
  }

  private Invoice issueUnder(Grant grant, long millis) throws InterruptedException {
    LOG.info("begins with token {}", grant.token());
    long number = Long.parseLong(grant.session().get("/last-invoice").text()) + 1;
    Thread.sleep(millis);
    // The guard refuses the write if the lock was lost, for example in a long pause of this process.
    grant.session().set("/last-invoice", String.valueOf(number), grant.guard());
    LOG.info("ends with token {}", grant.token());
    return new Invoice(number);
  }

  @ExceptionHandler({FolkmootException.class, ConcurrentModificationException.class})
  ProblemDetail unavailable(RuntimeException error) {
    return ProblemDetail.forStatusAndDetail(HttpStatus.SERVICE_UNAVAILABLE, error.getMessage());
  }
}
