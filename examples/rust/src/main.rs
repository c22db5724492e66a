//! A till that counts sales together with other tills, and keeps selling while it is cut off from them.
//!
//! `cargo run -- DIRECTORY` starts the first till and prints a ticket. `cargo run -- DIRECTORY TICKET` starts another.
//! Type the name of a product to sell it, and Ctrl-D to stop.

use std::error::Error;

use serde::Deserialize;
use starling_node::api::space::{CreateInvite, Role};
use starling_node::{Counter, Embedded, Follower, SpaceClient, SpaceError};
use tokio::sync::mpsc;

#[derive(Deserialize)]
struct Product {
    sold: Counter,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).ok_or("usage: till DIRECTORY [TICKET]")?;
    // The profile `local` listens on loopback only. Leave it out to run tills on several hosts.
    let node = Embedded::builder(directory).set("profile", "local").start().await?;
    let shop = match std::env::args().nth(2) {
        Some(ticket) => node.join(&ticket).await?,
        None => {
            let shop = node.open_or_create("shop").await?;
            let invite =
                CreateInvite { role: Role::Writer, prefix: None, uses: Some(10), expires_in_s: Some(3600) };
            println!("{}", shop.client().invite(shop.space(), &invite).await?.ticket);
            shop
        }
    };

    let mut products = shop.follow_local::<Product>("products/").await?;
    print_sales(&products);
    let mut input = input_words();
    loop {
        tokio::select! {
            product = input.recv() => match product {
                Some(product) => sell(&shop, &product).await?,
                None => break,
            },
            changed = products.changed() => {
                changed?;
                print_sales(&products);
            }
        }
    }
    Ok(node.stop().await?)
}

async fn sell(shop: &SpaceClient, product: &str) -> Result<(), SpaceError> {
    shop.increment(&format!("products/{product}"), "/sold", 1).await?;
    Ok(())
}

fn print_sales(products: &Follower<Product>) {
    for (name, product) in products.snapshot() {
        println!("{name}: {} sold", product.sold);
    }
}

/// Reads standard input on a thread, because reading blocks.
fn input_words() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut lines = std::io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|line| {
            line.split_whitespace().try_for_each(|word| sender.blocking_send(word.to_owned()))
        })
    });
    receiver
}

#[cfg(test)]
mod tests {
    use starling_node::testing::Fleet;

    use super::*;

    async fn tea_sold(shop: &SpaceClient) -> Result<i64, SpaceError> {
        Ok(shop.get::<Product>("products/tea").await?.map_or(0, |tea| tea.sold.get()))
    }

    #[tokio::test]
    async fn sales_on_both_sides_of_a_partition_add_up() -> Result<(), Box<dyn Error>> {
        let fleet = Fleet::start(3).await?;
        fleet.partition(&[&[0], &[1, 2]]).await?;
        for till in 0..3 {
            sell(fleet.space(till), "tea").await?;
        }
        assert_eq!(tea_sold(fleet.space(0)).await?, 1);

        fleet.heal().await?;
        fleet.converged().await?;
        for till in 0..3 {
            assert_eq!(tea_sold(fleet.space(till)).await?, 3);
        }
        Ok(())
    }
}
