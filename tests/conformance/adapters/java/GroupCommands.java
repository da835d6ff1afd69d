import io.github.folkmoot.Discovery;
import io.github.folkmoot.Guard;
import io.github.folkmoot.Member;
import io.github.folkmoot.MemberInfo;
import io.github.folkmoot.MemberSpec;
import io.github.folkmoot.Route;
import io.github.folkmoot.Router;
import io.github.folkmoot.Session;
import java.util.Map;
import java.util.Optional;

/** The commands for groups, members and routers. */
final class GroupCommands {
  private static final MemberSpec SERVICE_SPEC = MemberSpec.at("w.example:9000");

  private GroupCommands() {}

  static Map<String, Object> run(Command c) throws Exception {
    return switch (c.op) {
      case "join" -> join(c);
      case "leave" -> leave(c.stored("of", Member.class));
      case "members" -> Command.fields(
          "members", c.session().group(c.text("group")).members().stream().map(GroupCommands::describe).toList());
      case "discover" -> c.keep(c.client().discover(c.text("group")));
      case "discovered" -> discovered(c.stored("of", Discovery.class));
      case "router" -> c.keep(c.session().group(c.text("group")).router());
      case "client_router" -> c.keep(c.client().router(c.text("group")));
      case "route" -> route(c.stored("of", Router.class), c.text("key"));
      case "own" -> c.keep(Owning.start(c));
      default -> OwnerCommands.run(c);
    };
  }

  /** Returns the guard for a `set` with `under` and `partition`. */
  static Guard guard(Command c) {
    return c.stored("under", Owning.class).lastAssigned(c).guard();
  }

  static void serveJoin(Command c) {
    c.client().join(c.text("group"), c.text("name"), SERVICE_SPEC);
  }

  static AutoCloseable joinForRun(Command c, Session session) throws InterruptedException {
    return session.group(c.text("group")).join(c.text("name"), SERVICE_SPEC);
  }

  private static Map<String, Object> join(Command c) throws InterruptedException {
    Member member = c.sessionOrOwn().group(c.text("group")).join(c.text("member"), MemberSpec.at(c.text("address")));
    c.keep(member);
    return Command.fields("incarnation", member.incarnation());
  }

  private static Map<String, Object> leave(Member member) {
    member.close();
    return Map.of();
  }

  private static Map<String, Object> describe(MemberInfo member) {
    return Command.fields(
        "id", member.id(), "state", member.state(), "address", member.spec().map(MemberSpec::address).orElse(null));
  }

  private static Map<String, Object> discovered(Discovery discovery) {
    return Command.fields(
        "age_ms", discovery.age().toMillis(), "members", discovery.members().stream().map(MemberInfo::id).toList());
  }

  private static Map<String, Object> route(Router router, String key) {
    long age = router.age().toMillis();
    Optional<Route> route = router.route(key);
    Optional<Route.Peer> owner = route.flatMap(Route::owner);
    return Command.fields(
        "partition", route.map(found -> found.partition().id()).orElse(null),
        "owner", owner.map(Route.Peer::id).orElse(null),
        "address", owner.map(Route.Peer::address).orElse(null),
        "age_ms", age);
  }
}
