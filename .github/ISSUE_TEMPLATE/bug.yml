name: Bug report
description: Folkmoot did something other than its manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        If an attacker could use this, follow `SECURITY.md` instead. Remove keys, tokens and private data from all that you paste.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Include the whole error message, with its code.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we repeat it?
      description: Commands against `folkmoot dev` help most. For the simulator, give the seed and the commit.
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `folkmoot --version`. Add the language and the version of your client library.
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: The cluster
      description: The output of `folkmoot cluster status`, and how the servers run, such as systemd or the Helm chart.
      render: text
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: The minute around the problem, from all servers. For `internal-error`, the leader's log has the details.
      render: text
