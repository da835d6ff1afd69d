package io.github.folkmoot;

import java.util.List;
import java.util.regex.Pattern;

/**
 * A named set of processes, from {@link Session#group}. Each is a member until it leaves, or its session ends. The
 * first member creates the group.
 */
public final class Group {
  private static final Pattern NAME = Pattern.compile("[A-Za-z0-9_.:-]+");

  final Session session;
  final String path;
  private final String name;

  Group(Session session, String name) {
    this.session = session;
    this.name = name;
    this.path = pathOf(name);
  }

  /** Returns the group's name. */
  public String name() {
    return name;
  }

  /**
   * Makes the session a member. If it is that member already, this replaces the spec, and returns the same object.
   *
   * @throws FolkmootException with {@code member-in-use} while another session has the id
   */
  public Member join(String id, MemberSpec spec) throws InterruptedException {
    return Member.join(this, id, spec);
  }

  /** Returns all members as of one transaction, ordered by id. That includes those that have gone. */
  public List<MemberInfo> members() throws InterruptedException {
    try (Discovery discovery = discover()) {
      return discovery.members();
    }
  }

  /** Keeps a copy of the members until it is closed, or the session ends. {@link Client#discover} outlives sessions. */
  public Discovery discover() throws InterruptedException {
    return Discovery.open(session.client, session, name);
  }

  /** Keeps a copy of the map until it is closed, or the session ends. {@link Client#router} outlives sessions. */
  public Router router() throws InterruptedException {
    return Router.open(session.client, session, name);
  }

  /**
   * Creates or configures the group's partition map atomically. An existing map keeps its partitions, so each process
   * can call this at its start.
   *
   * @return whether anything has changed. After a lost response, that refers to the last attempt.
   */
  public boolean ensureMap(MapSpec spec) throws InterruptedException {
    return session.request("PUT", routeOf(name) + "/map", spec.toJson(), false).path("changed").asBoolean();
  }

  /** Moves a member's partitions away, and assigns no new ones, even after its restart. This does not wait for them. */
  public void drain(String id) throws InterruptedException {
    session.write("POST", memberRoute(id) + "/drain", Json.object("drain", true));
  }

  /** Lets a drained member get partitions again. */
  public void undrain(String id) throws InterruptedException {
    session.write("POST", memberRoute(id) + "/drain", Json.object("drain", false));
  }

  /** Runs the service {@link Client#join}. */
  static void stay(Client client, String name, String id, MemberSpec spec) {
    requireName(name);
    requireName(id);
    client.<RuntimeException>run(session -> {
      try (Member member = session.group(name).join(id, spec)) {
        member.awaitLoss();
      }
    });
  }

  static String pathOf(String name) {
    return "/folkmoot/groups/" + requireName(name);
  }

  static String routeOf(String name) {
    return "/v1/groups/" + requireName(name);
  }

  String memberRoute(String id) {
    return routeOf(name) + "/members/" + requireName(id);
  }

  /** Makes the cluster's own check, because other names could change the meaning of a URL. */
  private static String requireName(String name) {
    if (!NAME.matcher(name).matches() || name.equals(".") || name.equals("..")) {
      throw new FolkmootException(
          Codes.BAD_MEMBER, "invalid name \"" + name + "\": use letters, digits, '-', '_', '.' and ':'");
    }
    return name;
  }
}
