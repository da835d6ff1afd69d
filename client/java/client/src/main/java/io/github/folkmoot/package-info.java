/**
 * The Java client of Folkmoot, a coordination kernel. Begin with {@link io.github.folkmoot.Client}.
 *
 * <p>All errors are the unchecked {@link io.github.folkmoot.FolkmootException}. A call that waits can be interrupted,
 * unless it gives something back, as a close does. The library logs to SLF4J, as {@code io.github.folkmoot}.
 */
package io.github.folkmoot;
