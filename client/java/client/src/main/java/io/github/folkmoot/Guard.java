package io.github.folkmoot;

/**
 * The condition that a grant still holds. A write with a guard fails with {@code guard-failed} afterwards, however
 * late it reaches the cluster.
 *
 * @param path the node of the grant
 * @param token the fencing token, which is the zxid that has created that node
 */
public record Guard(String path, long token) {}
