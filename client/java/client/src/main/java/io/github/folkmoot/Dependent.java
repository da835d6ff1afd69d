package io.github.folkmoot;

import java.util.concurrent.CompletableFuture;

/** Work that relies on a session, such as that on partitions. The session's close stops it first. */
interface Dependent {
  /** Stops the work, and extends its leases no further. The result is complete once all its callbacks have returned. */
  CompletableFuture<?> stop(FolkmootException cause);
}
