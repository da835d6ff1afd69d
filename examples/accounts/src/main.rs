//! Tellers move amounts between accounts without a lock, while an auditor always sees the same total.
//!
//! ```text
//! folkmoot dev                            # in one terminal
//! cargo run -p example-accounts -- 100    # in others, several at once
//! ```
//!
//! A transfer writes both balances only if neither has changed since it was read. Otherwise, the same
//! request returns the present balances, and the teller tries again with those.

use std::error::Error;

use folkmoot_client::{Client, ClientConfig, Compare, FoundNode, Put, Session, Step, Subtree, Txn};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ACCOUNTS: [&str; 3] = ["/accounts/alice", "/accounts/bob", "/accounts/carol"];
const OPENING_BALANCE: u64 = 100;
const TOTAL: u64 = OPENING_BALANCE * ACCOUNTS.len() as u64;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let argument = std::env::args().nth(1);
    let transfers: u64 = argument.map_or(Ok(100), |text| text.parse())?;
    let client = Client::connect(ClientConfig::from_environment()?).await?;
    let session = client.open_session().await?;
    open_accounts(&session).await?;

    let [alice, bob, carol] = ACCOUNTS;
    let tellers = async {
        tokio::try_join!(
            teller(&session, alice, bob, transfers),
            teller(&session, bob, carol, transfers),
            teller(&session, carol, alice, transfers),
        )
    };
    tokio::select! {
        finished = tellers => finished.map(drop)?,
        failed = auditor(&session) => failed?,
    }
    println!("the total was {TOTAL} in every read");

    session.close().await?;
    client.close().await;
    Ok(())
}

/// Creates the accounts, unless another process has done so.
async fn open_accounts(session: &Session) -> Result<()> {
    let mut txn = Txn::new();
    for path in ACCOUNTS {
        let put = Put::new(path, OPENING_BALANCE.to_string()).with_parents();
        txn = txn.when(Compare::missing(path)).then(Step::put_with(put));
    }
    session.txn(txn).await?;
    Ok(())
}

async fn teller(session: &Session, from: &str, to: &str, transfers: u64) -> Result<()> {
    let mut retries = 0;
    for number in 0..transfers {
        retries += transfer(session, from, to, 1 + number % 20).await?;
    }
    println!("{from} to {to}: {transfers} transfers, {retries} retries");
    Ok(())
}

/// Moves an amount, or as much of it as the account has. Returns the number of retries.
async fn transfer(session: &Session, from: &str, to: &str, amount: u64) -> Result<u64> {
    let read = session.get_many([from, to]).await?;
    let mut payer = account(read.get(from))?;
    let mut payee = account(read.get(to))?;
    let mut retries = 0;
    loop {
        let moved = amount.min(balance(&payer)?);
        let txn = Txn::new()
            .when(Compare::mzxid(from, payer.stat.mzxid))
            .when(Compare::mzxid(to, payee.stat.mzxid))
            .then(Step::put(from, (balance(&payer)? - moved).to_string()))
            .then(Step::put(to, (balance(&payee)? + moved).to_string()))
            .otherwise(Step::get(from))
            .otherwise(Step::get(to));
        let done = session.txn(txn).await?;
        if done.succeeded {
            return Ok(retries);
        }
        payer = account(done.node(from))?;
        payee = account(done.node(to))?;
        retries += 1;
    }
}

/// Adds up the balances again and again. One read has one zxid, so it never sees half of a transfer.
async fn auditor(session: &Session) -> Result<()> {
    loop {
        let read = session.get_tree(Subtree::children("/accounts")).await?;
        let mut total = 0;
        for path in ACCOUNTS {
            total += balance(&account(read.get(path))?)?;
        }
        if total != TOTAL {
            return Err(format!("the total is {total} at zxid {}", read.zxid).into());
        }
    }
}

fn account(node: Option<&FoundNode>) -> Result<FoundNode> {
    Ok(node.ok_or("an account was deleted")?.clone())
}

fn balance(account: &FoundNode) -> Result<u64> {
    Ok(str::from_utf8(&account.data)?.parse()?)
}
