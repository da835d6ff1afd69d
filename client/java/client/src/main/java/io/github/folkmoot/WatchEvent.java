package io.github.folkmoot;

import java.util.List;

/**
 * All watched changes of one transaction, or a snapshot.
 *
 * @param zxid the transaction, or the last one that the snapshot reflects
 * @param changes the changes in their order, or the existing nodes
 * @param isSnapshot whether the event replaces all earlier ones
 */
public record WatchEvent(long zxid, List<Change> changes, boolean isSnapshot) {}
