//! Requests about API tokens and access keys.

use hyper::Method;
use serde_json::json;

use super::{
    Client, Result,
    http::Success,
    model::{AccessKey, Token},
};

impl Client {
    /// Creates an API token for a user.
    pub async fn create_token(
        &self,
        user: &str,
        description: &str,
        expires_in_ms: Option<u64>,
    ) -> Result<Token> {
        let body = json!({ "description": description, "expires_in_ms": expires_in_ms });
        let request = self.request(Method::POST, &["users", user, "tokens"])?.json(&body);
        self.json(request.expecting(Success::CREATED)).await
    }

    /// Returns the API tokens of a user, oldest first.
    pub async fn tokens(&self, user: &str) -> Result<Vec<Token>> {
        self.json(self.request(Method::GET, &["users", user, "tokens"])?).await
    }

    /// Deletes an API token.
    pub async fn delete_token(&self, user: &str, id: &str) -> Result<()> {
        self.send(self.request(Method::DELETE, &["users", user, "tokens", id])?).await.map(drop)
    }

    /// Creates an access key for a user.
    pub async fn create_access_key(
        &self,
        user: &str,
        description: &str,
        expires_in_ms: Option<u64>,
    ) -> Result<AccessKey> {
        let body = json!({ "description": description, "expires_in_ms": expires_in_ms });
        let request = self.request(Method::POST, &["users", user, "keys"])?.json(&body);
        self.json(request.expecting(Success::CREATED)).await
    }

    /// Returns the access keys of a user, oldest first.
    pub async fn access_keys(&self, user: &str) -> Result<Vec<AccessKey>> {
        self.json(self.request(Method::GET, &["users", user, "keys"])?).await
    }

    /// Deletes an access key.
    pub async fn delete_access_key(&self, user: &str, id: &str) -> Result<()> {
        self.send(self.request(Method::DELETE, &["users", user, "keys", id])?).await.map(drop)
    }
}
